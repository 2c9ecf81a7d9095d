package peer

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/url"
	"time"
)

const (
	// MaxCertDays is the longest lifetime of a certificate, and the lifetime of a new CA.
	MaxCertDays = 3650
	// backdate makes a new certificate valid on a node whose clock is behind.
	backdate = time.Hour
)

// Authority is a cluster's private CA with its key. Its peer certificates have no host name, and
// its HTTP certificates have no node ID, so neither kind is accepted as the other.
type Authority struct{ Pair tls.Certificate }

// Validity is the period in which a certificate is accepted.
type Validity struct{ From, Until time.Time }

// NewAuthority generates a CA.
func NewAuthority(now time.Time) (Authority, error) {
	name := "holdfast cluster authority " + now.UTC().Format(time.DateTime)
	pair, err := issue(caTemplate(name, now.Add(-backdate), now.AddDate(0, 0, MaxCertDays)), nil, nil)
	return Authority{pair}, err
}

// LoadAuthority reads PEM files. Errors wrap ErrCertFiles.
func LoadAuthority(certFile, keyFile string) (Authority, error) {
	pair, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil || !pair.Leaf.IsCA {
		return Authority{}, fmt.Errorf("%w %s, %s: %w", ErrCertFiles, certFile, keyFile, cmp.Or(err, errors.New("not a CA")))
	}
	return Authority{pair}, nil
}

// ValidFor returns the validity of a new certificate, or an error if it would outlast the CA.
func (a Authority) ValidFor(days int, now time.Time) (Validity, error) {
	v := Validity{now.Add(-backdate), now.AddDate(0, 0, days).Truncate(time.Second)}
	if end := a.Pair.Leaf.NotAfter; v.Until.After(end) {
		return v, fmt.Errorf("the CA expires on %s: use fewer days or another directory", end.UTC().Format(time.DateOnly))
	}
	return v, nil
}

// IssuePeer signs a certificate for the peer port. If key is nil, it generates a key.
func (a Authority) IssuePeer(node string, key crypto.Signer, v Validity) (tls.Certificate, error) {
	return issue(nodeTemplate(node, v.From, v.Until), key, &a.Pair)
}

// IssueHTTP signs a server certificate for host names and IP addresses. If key is nil, it generates
// a key.
func (a Authority) IssueHTTP(hosts []string, key crypto.Signer, v Validity) (tls.Certificate, error) {
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "holdfast listener"}, NotBefore: v.From, NotAfter: v.Until,
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	return issue(template, key, &a.Pair)
}

// EncodePEM returns the content of a certificate's file and of its key's file.
func EncodePEM(pair tls.Certificate) (cert, key []byte, err error) {
	der, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		return nil, nil, err
	}
	cert = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Leaf.Raw})
	key = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	return cert, key, nil
}

// issue creates a certificate. If key is nil it generates a key. If ca is nil it self-signs.
func issue(template *x509.Certificate, key crypto.Signer, ca *tls.Certificate) (pair tls.Certificate, err error) {
	if key == nil {
		key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			return pair, err
		}
	}
	ca = cmp.Or(ca, &tls.Certificate{Leaf: template, PrivateKey: key})
	der, err := x509.CreateCertificate(rand.Reader, template, ca.Leaf, key.Public(), ca.PrivateKey)
	if err != nil {
		return pair, err
	}
	leaf, err := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}

func caTemplate(name string, from, until time.Time) *x509.Certificate {
	return &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: from, NotAfter: until, BasicConstraintsValid: true,
		IsCA: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
}

func nodeTemplate(node string, from, until time.Time) *x509.Certificate {
	return &x509.Certificate{
		Subject: pkix.Name{CommonName: "holdfast node"}, URIs: []*url.URL{nodeURI(node)},
		NotBefore: from, NotAfter: until, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
}
