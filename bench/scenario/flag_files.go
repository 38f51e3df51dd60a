package scenario

import (
	"crypto/x509"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// This file reads the files that flags name. It cannot use the library's internal readers, because the harness must
// also compile on earlier commits.

// maxFlagFileBytes limits a file of -body, -header or -ca. Every request in flight has its own copy of the body.
const maxFlagFileBytes = 16 << 20

// readFlagFile returns the exact bytes of a file.
func readFlagFile(flag, path string) (string, error) {
	file, err := os.Open(path) //#nosec G304 -- the user chooses the file
	if err != nil {
		return "", fmt.Errorf("-%s: %w", flag, err)
	}
	defer func() { _ = file.Close() }()
	content, err := io.ReadAll(io.LimitReader(file, maxFlagFileBytes+1))
	if err != nil {
		return "", fmt.Errorf("-%s: %w", flag, err)
	}
	if len(content) > maxFlagFileBytes {
		return "", fmt.Errorf("-%s: %s is too large: use at most %d MiB", flag, path, maxFlagFileBytes>>20)
	}
	return string(content), nil
}

// readText returns a file in UTF-8, without byte order marks. The file may be in UTF-16.
func readText(flag, path string) (string, error) {
	content, err := readFlagFile(flag, path)
	if err != nil {
		return "", err
	}
	text, _, err := transform.String(unicode.BOMOverride(transform.Nop), content)
	return strings.ReplaceAll(text, "\uFEFF", ""), err
}

// readAuthorities returns all certificates in the file of -ca, or the line of one that cannot be used.
func readAuthorities(path string) (*x509.CertPool, error) {
	text, err := readText("ca", path)
	if err != nil {
		return nil, err
	}
	const begin = "-----BEGIN CERTIFICATE-----"
	parts := strings.Split(text, begin)
	if len(parts) == 1 {
		return nil, fmt.Errorf("-ca: %s has no certificate: use a PEM file", path)
	}
	roots, line := x509.NewCertPool(), 1
	for i, part := range parts[1:] {
		before := parts[i]
		line += strings.Count(before, "\n")
		startsLine := before == "" || strings.HasSuffix(before, "\n")
		if !startsLine || !roots.AppendCertsFromPEM([]byte(begin+part)) {
			return nil, fmt.Errorf("-ca: %s, line %d: the certificate is damaged: copy it again", path, line)
		}
	}
	return roots, nil
}
