# Envoy in front of a group. It terminates TLS for all clients and uses plaintext HTTP/2 to the
# nodes. The nodes connect to each other directly and must set trustedProxies: ["127.0.0.1"].
#
# This setup needs two group files. The nodes' file lists node N at 127.0.0.1:700N, and the clients'
# file lists it at 127.0.0.1:740N with "tls": true. Standard Connect and gRPC clients connect to
# https://localhost:7400, which routes to any node.
#
#   envoy -c /etc/quorate/envoy-before.yaml
static_resources:
  listeners:
    - address: { socket_address: { address: 127.0.0.1, port_value: 7400 } }
      additional_addresses:
        - address: { socket_address: { address: 127.0.0.1, port_value: 7401 } }
        - address: { socket_address: { address: 127.0.0.1, port_value: 7402 } }
        - address: { socket_address: { address: 127.0.0.1, port_value: 7403 } }
        - address: { socket_address: { address: 127.0.0.1, port_value: 7404 } }
      filter_chains:
        - transport_socket:
            name: tls
            # TLS terminates here. Hosts authenticate in the link handshake, not with this
            # certificate.
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
              common_tls_context:
                alpn_protocols: [h2]
                # Quorate uses TLS 1.3, but standard clients may also need TLSv1_2.
                tls_params: { tls_minimum_protocol_version: TLSv1_3, tls_maximum_protocol_version: TLSv1_3 }
                tls_certificates:
                  - certificate_chain: { filename: /etc/quorate/front.pem }
                    private_key: { filename: /etc/quorate/front.pem.key }
          filters:
            - name: http
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: quorate
                # Report each client's address, to which the node applies its limits.
                use_remote_address: true
                codec_type: HTTP2
                # By default, Envoy resets a stream after 5 idle minutes. That is normally enough,
                # because hosts send data at least every 15 s. A timeout of one day also keeps a
                # link open while a process is paused for several minutes.
                stream_idle_timeout: 86400s
                http_filters:
                  - name: router
                    typed_config: { "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router }
                # Route each request to a node by the port in its authority.
                route_config:
                  virtual_hosts:
                    - name: node1
                      domains: ["*:7401"]
                      routes: [{ match: { prefix: / }, route: { cluster: node1, timeout: 0s } }]
                    - name: node2
                      domains: ["*:7402"]
                      routes: [{ match: { prefix: / }, route: { cluster: node2, timeout: 0s } }]
                    - name: node3
                      domains: ["*:7403"]
                      routes: [{ match: { prefix: / }, route: { cluster: node3, timeout: 0s } }]
                    - name: node4
                      domains: ["*:7404"]
                      routes: [{ match: { prefix: / }, route: { cluster: node4, timeout: 0s } }]
                    # Any node can act as the gateway for a standard client.
                    - name: nodes
                      domains: ["*"]
                      routes: [{ match: { prefix: / }, route: { cluster: nodes, timeout: 0s } }]
  clusters:
    - name: node1
      # Use HTTP/2 to the node instead of Envoy's default, HTTP/1.1.
      typed_extension_protocol_options: &http2
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config: { http2_protocol_options: {} }
      load_assignment:
        cluster_name: node1
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7001 } } }
    - name: node2
      typed_extension_protocol_options: *http2
      load_assignment:
        cluster_name: node2
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7002 } } }
    - name: node3
      typed_extension_protocol_options: *http2
      load_assignment:
        cluster_name: node3
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7003 } } }
    - name: node4
      typed_extension_protocol_options: *http2
      load_assignment:
        cluster_name: node4
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7004 } } }
    - name: nodes
      typed_extension_protocol_options: *http2
      load_assignment:
        cluster_name: nodes
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7001 } } }
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7002 } } }
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7003 } } }
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7004 } } }
