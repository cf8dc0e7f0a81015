# Envoy between the nodes of a group. Peers and clients reach each node through its own proxy port.
# The group file lists node N at 127.0.0.1:700N, and node N sets listen: "127.0.0.1:710N" and
# trustedProxies: ["127.0.0.1"].
#
#   envoy -c /etc/quorate/envoy-between.yaml
static_resources:
  listeners:
    - address: { socket_address: { address: 127.0.0.1, port_value: 7001 } }
      additional_addresses:
        - address: { socket_address: { address: 127.0.0.1, port_value: 7002 } }
        - address: { socket_address: { address: 127.0.0.1, port_value: 7003 } }
        - address: { socket_address: { address: 127.0.0.1, port_value: 7004 } }
      filter_chains:
        - filters:
            - name: http
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: quorate
                # Report each client's address, to which the node applies its limits.
                use_remote_address: true
                # Without TLS, Quorate uses HTTP/2 with prior knowledge.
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
                      domains: ["*:7001"]
                      routes: [{ match: { prefix: / }, route: { cluster: node1, timeout: 0s } }]
                    - name: node2
                      domains: ["*:7002"]
                      routes: [{ match: { prefix: / }, route: { cluster: node2, timeout: 0s } }]
                    - name: node3
                      domains: ["*:7003"]
                      routes: [{ match: { prefix: / }, route: { cluster: node3, timeout: 0s } }]
                    - name: node4
                      domains: ["*:7004"]
                      routes: [{ match: { prefix: / }, route: { cluster: node4, timeout: 0s } }]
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
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7101 } } }
    - name: node2
      typed_extension_protocol_options: *http2
      load_assignment:
        cluster_name: node2
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7102 } } }
    - name: node3
      typed_extension_protocol_options: *http2
      load_assignment:
        cluster_name: node3
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7103 } } }
    - name: node4
      typed_extension_protocol_options: *http2
      load_assignment:
        cluster_name: node4
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7104 } } }
