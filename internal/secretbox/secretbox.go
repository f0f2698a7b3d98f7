// Package secretbox encrypts the small secrets that the metastore holds: the passwords of remotes
// and access keys.
//
// A box is a random salt followed by the text, encrypted with AES-256-GCM. The key is derived from
// the secret and the salt with HKDF-SHA-512. Each key is therefore used only once, and the nonce is
// zero.
package secretbox

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha512"
	"encoding/hex"
	"errors"
	"fmt"
)

const (
	// MinSecretBytes is the length below which a secret is too weak to encrypt with.
	MinSecretBytes = 32
	// SaltBytes is the length of a salt.
	SaltBytes = 32
)

var (
	// ErrOtherSecret means that none of the given secrets encrypted the box.
	ErrOtherSecret = errors.New("it was encrypted with another secret")
	// ErrAltered means that the box, or a field that it is bound to, has changed.
	ErrAltered = errors.New("it does not match its record")
)

// Secret is what boxes are encrypted with, usually the cluster secret. An empty one opens nothing.
type Secret string

var zeroNonce [12]byte

// must wraps calls that cannot fail with the arguments used here, such as constant key sizes.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// derive returns size bytes that are independent of those derived for any other purpose or salt.
// The labels are part of the stored format, and date from when only remotes had boxes.
func (s Secret) derive(purpose string, salt []byte, size int) []byte {
	return must(hkdf.Key(sha512.New, []byte(s), salt, "narad remote "+purpose, size))
}

// Version returns a public identifier for the secret.
func (s Secret) Version() string {
	if s == "" {
		return ""
	}
	return hex.EncodeToString(s.derive("key version", nil, 8))
}

// Fingerprint returns a public identifier for a text, which differs for each owner.
func (s Secret) Fingerprint(text, owner string) string {
	return hex.EncodeToString(s.derive("fingerprint "+text, []byte(owner), 8))
}

func (s Secret) cipher(salt []byte) cipher.AEAD {
	return must(cipher.NewGCM(must(aes.NewCipher(s.derive("password", salt, 32)))))
}

// Bind encodes the fields of a record that must not change while its box stays the same.
func Bind(fields ...string) (binding []byte) {
	for _, field := range fields {
		binding = fmt.Appendf(binding, "%d:%s", len(field), field)
	}
	return binding
}

// Encrypt returns a box that opens only with the same binding. The salt must be random.
func (s Secret) Encrypt(text string, binding []byte, salt [SaltBytes]byte) []byte {
	return s.cipher(salt[:]).Seal(salt[:], zeroNonce[:], []byte(text), binding)
}

// Decrypt opens a box with the secret that has the given version. The error is [ErrOtherSecret] or
// [ErrAltered].
func Decrypt(box, binding []byte, version string, secrets ...Secret) (string, error) {
	for _, s := range secrets {
		if s == "" || s.Version() != version || len(box) < SaltBytes {
			continue
		}
		text, err := s.cipher(box[:SaltBytes]).Open(nil, zeroNonce[:], box[SaltBytes:], binding)
		if err != nil {
			return "", ErrAltered
		}
		return string(text), nil
	}
	return "", ErrOtherSecret
}
