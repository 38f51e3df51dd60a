package credential

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/big"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/setting"
)

const (
	// secretBytes is the length of a secret in bytes, and of each key that is derived from it.
	secretBytes = 32
	// SecretRandomBytes is how many bytes of a secret are random. Their 224 bits exceed the strength of P-256.
	SecretRandomBytes = 28
)

// EncodeSecret returns the text of the secret with the given random bytes. It appends the first bytes of their
// SHA-256.
func EncodeSecret(random [SecretRandomBytes]byte) string {
	checksum := sha256.Sum256(random[:])
	return base64.StdEncoding.EncodeToString(append(random[:], checksum[:secretBytes-SecretRandomBytes]...))
}

// Secret is one secret. It is immutable. Package fmt prints only the address of its bytes.
type Secret struct{ bytes *[secretBytes]byte }

// ParseSecrets returns the secrets in text, which commas or white space separate. There is at least one.
// The error never quotes the text.
//
// It refuses a password, because any certificate would let an attacker test guesses offline. The checksum exposes even
// one that was padded or hashed to the right length.
func ParseSecrets(text string) ([]Secret, error) {
	// The text may be the bytes of a file, whose reading cannot fail here. Space separates secrets too.
	plain, _ := io.ReadAll(setting.Decode(strings.NewReader(text)))
	words := setting.List(strings.Join(strings.Fields(string(plain)), ","))
	if len(words) == 0 {
		return nil, errors.New("it is empty: create a secret with `clusterkit keys generate`")
	}
	secrets := make([]Secret, len(words))
	for i, word := range words {
		decoded, err := base64.StdEncoding.DecodeString(word)
		if err != nil || len(decoded) != secretBytes || word != EncodeSecret([SecretRandomBytes]byte(decoded)) {
			return nil, fmt.Errorf("item %d is mistyped, has another encoding than its file, or is a password, which "+
				"could be guessed: use the output of `clusterkit keys generate`, on a line of its own", i+1)
		}
		secrets[i] = Secret{(*[secretBytes]byte)(decoded)}
	}
	return secrets, nil
}

func (s Secret) derive(label string) []byte {
	key, err := hkdf.Key(sha256.New, s.bytes[:], nil, "clusterkit "+label, secretBytes)
	if err != nil {
		panic(err) // HKDF fails only for other sizes.
	}
	return key
}

// GossipKey returns the AES-256 key that encrypts gossip. The caller owns the slice.
func (s Secret) GossipKey() []byte { return s.derive("gossip") }

// Token returns the operators' token. It is hexadecimal, so ParseSecrets does not mistake it for a secret.
func (s Secret) Token() string { return hex.EncodeToString(s.derive("token")) }

// Authority is the certificate authority of a secret. It is safe for concurrent use, and must not be modified.
type Authority struct {
	// Certificate is self-signed, never expires, and permits all names. It stays in the memory of the secret's holder.
	Certificate *x509.Certificate
	Key         *ecdsa.PrivateKey
}

// Authority returns the secret's authority. Its name and key are the same on each call.
func (s Secret) Authority() (Authority, error) {
	// One candidate in four billion is not below the order of the curve. FIPS 186-5, A.2.2, then takes the next.
	var key *ecdsa.PrivateKey
	for candidate := 0; key == nil; candidate++ {
		key, _ = ecdsa.ParseRawPrivateKey(elliptic.P256(), s.derive(fmt.Sprint("authority ", candidate)))
	}
	publicKey, err := key.PublicKey.Bytes()
	if err != nil {
		return Authority{}, err
	}
	// A client picks its certificate by the authority's name, so the secrets of a rotation need different names.
	fingerprint := sha256.Sum256(publicKey)
	template := &x509.Certificate{
		Subject:      pkix.Name{CommonName: fmt.Sprintf("ClusterKit authority %x", fingerprint[:8])},
		SerialNumber: big.NewInt(1),
		NotBefore:    time.Date(1970, 1, 1, 0, 0, 0, 0, time.UTC),
		NotAfter:     time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC), // "no expiry" in RFC 5280, 4.1.2.5
		KeyUsage:     x509.KeyUsageCertSign,
		IsCA:         true, BasicConstraintsValid: true, MaxPathLenZero: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return Authority{}, err
	}
	certificate, err := x509.ParseCertificate(der)
	return Authority{Certificate: certificate, Key: key}, err
}

// Issue returns a certificate for the template, with a new ECDSA key on P-256, which every browser supports.
func (a Authority) Issue(template *x509.Certificate) (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.Certificate, key.Public(), a.Key)
	if err != nil {
		return tls.Certificate{}, err
	}
	leaf, err := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}
