package certs

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"regexp"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/util/setting"
)

// otherKind matches the rest of a marker whose block has no certificate.
const otherKind = `[\w ]*(?:KEY|CRL|REQUEST|PARAMETERS)-----`

// pemPart finds whatever may be a certificate, because package pem silently skips what it cannot read. It matches:
//
//  1. as its group, a comment or a block of another kind;
//  2. a whole certificate;
//  3. a trace of one that a paste has damaged: a marker, the start of its body, PEM in base64, or U+2D2D, which is
//     two dashes in UTF-8 that were appended to a file in UTF-16.
var pemPart = regexp.MustCompile(`(?m)` +
	`(^[ \t\x{FEFF}]*#[^\r\n]*|-----BEGIN ` + otherKind + `(?:-?[^-])*-----END ` + otherKind + `)` +
	`|^[ \t\x{FEFF}]*-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----` +
	`|\p{Pd}(?:BEGIN|END)\W(?:\w+ )?(?:CERTIFICATE|PKCS7)\p{Pd}|\b(?:MI|LS0t)[\w+/]{40}|\x{2D2D}`)

// unindent removes the indentation and the byte order marks from each line of PEM.
func unindent(text string) []byte { return []byte(strings.Join(setting.List(text), "\n")) }

// ReadCertificates returns the certificates of a file as plain PEM. It skips comments, descriptions and keys. For any
// certificate that cannot be used, the error has the file and the line.
func ReadCertificates(file string) (certificates []byte, _ error) {
	text, err := setting.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	for _, match := range pemPart.FindAllStringSubmatchIndex(text, -1) {
		if isOther := match[2] >= 0; isOther {
			continue
		}
		block, _ := pem.Decode(unindent(text[match[0]:match[1]]))
		if _, err := x509.ParseCertificate(cmp.Or(block, &pem.Block{}).Bytes); err != nil {
			return nil, fmt.Errorf("%s, line %d: %w: remove it, or copy it again with `openssl x509 -in FILE`, "+
				"on lines of its own", file, 1+strings.Count(text[:match[0]], "\n"), err)
		}
		certificates = append(certificates, pem.EncodeToMemory(block)...)
	}
	return certificates, nil
}

// LoadCAPool returns all CAs in a PEM file. The error names the file.
func LoadCAPool(file string) (*x509.CertPool, error) {
	certificates, err := ReadCertificates(file)
	if err != nil {
		return nil, fmt.Errorf("certs: CA %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(certificates) {
		return nil, fmt.Errorf("certs: CA %s holds no certificate in PEM form", file)
	}
	return roots, nil
}

// LoadKeyPair returns the certificate chain and the private key in two PEM files. The error names the files.
func LoadKeyPair(certFile, keyFile string) (pair tls.Certificate, _ error) {
	certificates, certErr := ReadCertificates(certFile)
	key, keyErr := setting.ReadFile(keyFile)
	pair, err := tls.X509KeyPair(certificates, unindent(key))
	if err = cmp.Or(certErr, keyErr, err); err != nil {
		return pair, fmt.Errorf("certs: Cert %s with Key %s: %w", certFile, keyFile, err)
	}
	return pair, nil
}
