package remote

import (
	"errors"

	"narad/internal/metastore"
	"narad/internal/secretbox"
)

// secret is a cluster secret.
type secret = secretbox.Secret

// must wraps calls that cannot fail with the arguments used here.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// binding returns the fields that determine who receives the password (M5).
func binding(r *metastore.Remote) []byte {
	return secretbox.Bind(r.Name, r.ID, r.URL, r.Username, r.CAPEM)
}

// encrypt stores a password in r, bound to r's current fields. The salt must be random.
func encrypt(s secret, r *metastore.Remote, password string, salt [secretbox.SaltBytes]byte) {
	r.Password.Box = s.Encrypt(password, binding(r), salt)
	r.Password.KeyVersion = s.Version()
	r.Password.Fingerprint = s.Fingerprint(password, r.ID)
}

// decrypt returns a remote's password, using whichever secret encrypted it.
func decrypt(r *metastore.Remote, secrets ...secret) (string, *Failure) {
	password, err := secretbox.Decrypt(r.Password.Box, binding(r), r.Password.KeyVersion, secrets...)
	switch {
	case errors.Is(err, secretbox.ErrAltered):
		return "", Failf(CredentialUnreadable, "the password of %s does not match its record", r.Name)
	case err != nil:
		return "", Failf(CredentialUnreadable, "the password of %s was sealed with another cluster secret", r.Name)
	}
	return password, nil
}
