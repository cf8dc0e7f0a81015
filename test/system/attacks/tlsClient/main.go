// Attacks a node's TCP link with Go's TLS client, which shares no code with Quorate or OpenSSL, and
// prints what happened as JSON.
//
// Usage: tlsClient ADDRESS LISTED_KEY_FILE ATTACK
package main

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"time"
)

// The frames of a link, whose first field is the sequence number.
var (
	hello     = []byte{0x08, 1, 0x4a, 3, 0x0a, 1, 1}
	keepAlive = []byte{0x08, 2}
)

// A node accepts no larger packets during the handshake.
const packetBytesMax = 4096

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// Writes a `Packet` with its Connect prefix.
func writePacket(to io.Writer, frame []byte) error {
	packet := append(binary.AppendUvarint([]byte{0x0a}, uint64(len(frame))), frame...)
	_, err := to.Write(append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(packet))), packet...))
	return err
}

func readPacket(from io.Reader) ([]byte, error) {
	prefix := make([]byte, 5)
	if _, err := io.ReadFull(from, prefix); err != nil {
		return nil, err
	}
	packet := make([]byte, binary.BigEndian.Uint32(prefix[1:]))
	if _, err := io.ReadFull(from, packet); err != nil {
		return nil, err
	}
	_, lengthBytes := binary.Uvarint(packet[1:])
	return packet[1+lengthBytes:], nil
}

// Carries a TLS stream in packets.
type carrier struct {
	net.Conn
	sent, unread []byte
	// Replaces the records of each write.
	tamper func(records []byte) []byte
}

func (c *carrier) Write(records []byte) (int, error) {
	c.sent = append(c.sent, records...)
	for frame := range slices.Chunk(c.tamper(slices.Clone(records)), packetBytesMax) {
		if err := writePacket(c.Conn, frame); err != nil {
			return 0, err
		}
	}
	return len(records), nil
}

func (c *carrier) Read(into []byte) (n int, err error) {
	if len(c.unread) == 0 {
		c.unread, err = readPacket(c.Conn)
	}
	n = copy(into, c.unread)
	c.unread = c.unread[n:]
	return n, err
}

type link struct {
	// The address under which the node logs this link.
	Address string `json:"address"`
	// Whether the node replied with its hello.
	Accepted      bool `json:"accepted"`
	Resumed       bool `json:"resumed"`
	OfferedTicket bool `json:"offeredTicket"`
	outer         *carrier
	inner         *tls.Conn
}

func dial(config *tls.Config) *link {
	socket := must(net.Dial("tcp", os.Args[1]))
	outer := &carrier{Conn: socket, tamper: func(records []byte) []byte { return records }}
	inner := tls.Client(outer, config)
	// The node's reply, or its absence, also reveals a failed write.
	_ = writePacket(inner, hello)
	reply, _ := readPacket(inner)
	resumed := inner.ConnectionState().DidResume
	return &link{socket.LocalAddr().String(), bytes.Equal(reply, hello), resumed, false, outer, inner}
}

func makeCertificate(name, issuer int, key crypto.PublicKey, signer crypto.Signer) []byte {
	describe := func(name int) *x509.Certificate {
		subject := pkix.Name{CommonName: fmt.Sprint(name)}
		return &x509.Certificate{Subject: subject, IsCA: name > 0, BasicConstraintsValid: name > 0}
	}
	return must(x509.CreateCertificate(rand.Reader, describe(name), describe(issuer), key, signer))
}

// Fills in the template from section 16 of the wire protocol. Nobody verifies its signature.
func makeHostCertificate(key crypto.PublicKey) []byte {
	const ed25519ID, name = "300506032b6570", "30123110300e06035504030c0771756f72617465"
	const validity = "3020170d3730303130313030303030305a180f39393939313233313233353935395a"
	const prefix = "3081cd308180020101" + ed25519ID + name + validity + name + "302a" + ed25519ID + "032100"
	return must(hex.DecodeString(fmt.Sprintf("%s%x%s034100%0128x", prefix, key, ed25519ID, 0)))
}

// Returns a chain for `key` whose signatures are valid, so that OpenSSL would verify them all.
func makeChain(key crypto.PublicKey, length int, curve elliptic.Curve) (chain [][]byte) {
	for i := range length {
		issuer := must(ecdsa.GenerateKey(curve, rand.Reader))
		chain = append(chain, makeCertificate(i, i+1, key, issuer))
		key = issuer.Public()
	}
	return chain
}

// The neutral element of the curve. The signature (R, S) = (itself, 0) is valid for any message.
type smallOrderKey struct{}

func (smallOrderKey) Public() crypto.PublicKey {
	return ed25519.PublicKey(append([]byte{1}, make([]byte, 31)...))
}

func (smallOrderKey) Sign(io.Reader, []byte, crypto.SignerOpts) ([]byte, error) {
	return append([]byte{1}, make([]byte, 63)...), nil
}

// Every attack differs from the link of a listed client in only one way.
func attack(name string, listed ed25519.PrivateKey) *link {
	config := &tls.Config{ServerName: "node", InsecureSkipVerify: true, NextProtos: []string{"quorate/1"}}
	present := func(key crypto.Signer, chain ...[]byte) {
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &tls.Certificate{Certificate: chain, PrivateKey: key}, nil
		}
	}
	presentOwn := func(key crypto.Signer) { present(key, makeHostCertificate(key.Public())) }
	// Sends one more frame on an open link, and waits until the node closes the link.
	tamper := func(change func(socket *net.TCPConn, record []byte) []byte) *link {
		link := dial(config)
		link.outer.tamper = func(record []byte) []byte {
			return change(link.outer.Conn.(*net.TCPConn), record)
		}
		_ = writePacket(link.inner, keepAlive)
		_, _ = io.Copy(io.Discard, link.outer)
		return link
	}
	presentOwn(listed)
	_, unlisted, _ := ed25519.GenerateKey(nil)

	switch name {
	case "none":
	case "an unlisted key":
		presentOwn(unlisted)
	case "a member's certificate without its private key":
		present(unlisted, dial(config).inner.ConnectionState().PeerCertificates[0].Raw)
	case "a small-order key":
		presentOwn(smallOrderKey{})
	case "a chain of 2 certificates":
		present(listed, makeHostCertificate(listed.Public()), makeChain(listed.Public(), 1, elliptic.P521())[0])
	case "a certificate that OpenSSL must not parse":
		// OpenSSL would report an error of its own for this broken length.
		certificate := makeHostCertificate(listed.Public())
		certificate[5]++
		present(listed, certificate)
	case "a chain of 80 certificates":
		present(listed, makeChain(listed.Public(), 80, elliptic.P256())...)
	case "a ClientHello of 3.5 KiB":
		config.NextProtos = append(config.NextProtos, slices.Repeat([]string{strings.Repeat("x", 250)}, 8)...)
	case "TLS 1.2":
		config.MaxVersion = tls.VersionTLS12
	case "an expensive key exchange":
		config.CurvePreferences = []tls.CurveID{tls.CurveP521}
	case "no ALPN":
		config.NextProtos = nil
	case "another protocol's ALPN":
		config.NextProtos = []string{"h2"}
	case "session resumption":
		config.ClientSessionCache = tls.NewLRUClientSessionCache(1)
		dial(config)
		var ticket []byte
		if session, ok := config.ClientSessionCache.Get(config.ServerName); ok {
			ticket, _, _ = session.ResumptionState()
		}
		present(nil)
		link := dial(config)
		link.OfferedTicket = len(ticket) > 0 && bytes.Contains(link.outer.sent, ticket)
		return link
	case "a forged record":
		return tamper(func(_ *net.TCPConn, record []byte) []byte {
			record[5] ^= 1
			return record
		})
	case "a replayed record":
		return tamper(func(_ *net.TCPConn, record []byte) []byte { return slices.Repeat(record, 2) })
	case "a truncated record":
		return tamper(func(socket *net.TCPConn, record []byte) []byte {
			_ = writePacket(socket, record[:len(record)-1])
			_ = socket.CloseWrite()
			return nil
		})
	default:
		panic("unknown attack: " + name)
	}
	return dial(config)
}

func main() {
	// Only a failing test waits this long.
	time.AfterFunc(time.Minute, func() { panic("the node neither replied nor closed the link") })
	block, _ := pem.Decode(must(os.ReadFile(os.Args[2])))
	listed := must(x509.ParsePKCS8PrivateKey(block.Bytes)).(ed25519.PrivateKey)
	fmt.Println(string(must(json.Marshal(attack(os.Args[3], listed)))))
}
