package remote

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha512"
	"encoding/hex"
	"fmt"

	"narad/internal/metastore"
)

const (
	minSecretBytes = 32
	saltBytes      = 32
)

// secret is a cluster secret. A box is a random salt followed by the password encrypted with
// AES-256-GCM. The key is derived from the secret and the salt with HKDF-SHA-512. Each key is
// therefore used only once, and the nonce is zero.
type secret string

var zeroNonce [12]byte

// must wraps calls that cannot fail with the arguments used here, such as constant key sizes.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// derive returns size bytes that are independent of those derived for any other purpose or salt.
func (s secret) derive(purpose string, salt []byte, size int) []byte {
	return must(hkdf.Key(sha512.New, []byte(s), salt, "narad remote "+purpose, size))
}

// version returns a public identifier for the secret.
func (s secret) version() string {
	if s == "" {
		return ""
	}
	return hex.EncodeToString(s.derive("key version", nil, 8))
}

func (s secret) cipher(salt []byte) cipher.AEAD {
	return must(cipher.NewGCM(must(aes.NewCipher(s.derive("password", salt, 32)))))
}

// binding returns the additional authenticated data: the fields that determine who receives the
// password (M5).
func binding(r *metastore.Remote) (b []byte) {
	for _, field := range []string{r.Name, r.ID, r.URL, r.Username, r.CAPEM} {
		b = fmt.Appendf(b, "%d:%s", len(field), field)
	}
	return b
}

// encrypt stores a password in r, bound to r's current fields. The salt must be random.
func (s secret) encrypt(r *metastore.Remote, password string, salt [saltBytes]byte) {
	r.Password.Box = s.cipher(salt[:]).Seal(salt[:], zeroNonce[:], []byte(password), binding(r))
	r.Password.KeyVersion = s.version()
	r.Password.Fingerprint = hex.EncodeToString(s.derive("fingerprint "+password, []byte(r.ID), 8))
}

// decrypt returns a remote's password, using whichever secret encrypted it.
func decrypt(r *metastore.Remote, secrets ...secret) (string, *Failure) {
	box := r.Password.Box
	for _, s := range secrets {
		if s == "" || s.version() != r.Password.KeyVersion || len(box) < saltBytes {
			continue
		}
		password, err := s.cipher(box[:saltBytes]).Open(nil, zeroNonce[:], box[saltBytes:], binding(r))
		if err != nil {
			return "", Failf(CredentialUnreadable, "the password of %s does not match its record", r.Name)
		}
		return string(password), nil
	}
	return "", Failf(CredentialUnreadable, "the password of %s was sealed with another cluster secret", r.Name)
}
