package auth

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/secretbox"
	"narad/server/broker/auth/sigv4"
)

// KeySecretFile is the file in the data directory that holds the secret with which a single node
// encrypts access keys, if it has no cluster secret. It is created along with the first key.
const KeySecretFile = "access-key-secret"

// Access keys have the lengths that AWS uses, because some tools check them. They consist of
// letters and digits, so that they fit into a URL unescaped.
const (
	keyIDPrefix  = "NK"
	keyIDLength  = 20
	secretLength = 40 // 200 bits
)

var (
	// ErrWeakSecret means that there is no secret that is fit to encrypt an access key.
	ErrWeakSecret = fmt.Errorf("access keys need a NARAD_CLUSTER_SECRET of at least %d "+
		"random characters", secretbox.MinSecretBytes)
	// ErrKeyUnreadable means that an access key exists, but this node cannot decrypt it.
	ErrKeyUnreadable = errors.New("this node cannot decrypt the access key")
)

// KeyOptions configures [Keys].
type KeyOptions struct {
	// Secret encrypts the keys. PreviousSecret only decrypts them, during a rotation.
	Secret, PreviousSecret string
	// DataDir is the directory of [KeySecretFile]. If it is empty, the file is not used.
	DataDir string
	// SingleNode lets the file stand in for a missing or weak Secret. A node with peers only
	// decrypts with it, because the others do not have it.
	SingleNode bool
}

// Keys creates access keys and verifies their signatures. A signature can be checked only with the
// secret itself, so keys are stored encrypted rather than hashed. Keys is safe for concurrent use.
type Keys struct {
	opts KeyOptions

	fileMu  sync.Mutex // held while KeySecretFile is read or created
	indexMu sync.Mutex // held while index is rebuilt
	index   atomic.Pointer[keyIndex]
	signing atomic.Pointer[secretbox.Secret] // caches current, which may read a file
}

// NewKeys returns the access keys of a node. It does no I/O.
func NewKeys(o KeyOptions) *Keys {
	k := &Keys{opts: o}
	k.index.Store(&keyIndex{})
	return k
}

// Key is an access key that existed in some state.
type Key struct {
	ID, User string
	verifier atomic.Pointer[sigv4.Verifier] // nil until the key has been decrypted
}

// keyIndex holds the keys of one state by ID. It is immutable.
type keyIndex struct {
	state *metastore.State
	keys  map[string]*Key
}

// Find returns the key with this ID, or nil, and the current state in which it looked.
func (k *Keys) Find(store metastore.Store, id string) (*Key, *metastore.State) {
	index := k.index.Load()
	if index.state != store.State() {
		index = k.reindex(store)
	}
	return index.keys[id], index.state
}

// reindex indexes the current state. Keys that still exist keep their verifiers.
func (k *Keys) reindex(store metastore.Store) *keyIndex {
	k.indexMu.Lock()
	defer k.indexMu.Unlock()
	old, state := k.index.Load(), store.State()
	if old.state == state {
		return old
	}
	index := &keyIndex{state: state, keys: make(map[string]*Key, len(old.keys))}
	for stored := range state.AccessKeys() {
		key := old.keys[stored.ID]
		if key == nil || key.User != stored.User {
			key = &Key{ID: stored.ID, User: stored.User}
		}
		index.keys[key.ID] = key
	}
	k.index.Store(index)
	return index
}

// Verify checks a signature against a key and the state that Find returned. The error is
// sigv4.ErrMismatch or wraps [ErrKeyUnreadable].
func (k *Keys) Verify(s *metastore.State, key *Key, sig *sigv4.Signature, body []byte) error {
	v := key.verifier.Load()
	if v == nil {
		secret, err := k.decrypt(s.AccessKey(key.User, key.ID))
		if err != nil {
			return err
		}
		v = sigv4.NewVerifier(secret)
		key.verifier.Store(v)
	}
	return v.Verify(sig, body)
}

// Create gives a user a new key on behalf of the user by. The secret cannot be retrieved later. It
// fails with [ErrWeakSecret], an I/O error or the errors of [metastore.CreateAccessKey].
func (k *Keys) Create(
	store metastore.Store, user, by string, now time.Time,
) (id, secret string, err error) {
	current, err := k.current()
	if err != nil {
		return "", "", err
	}
	key := metastore.AccessKey{
		ID: (keyIDPrefix + rand.Text())[:keyIDLength], User: user,
		CreatedAtMs: now.UnixMilli(), CreatedBy: by,
	}
	secret = randomSecret()
	encrypt(current, &key, secret)
	err = store.Propose(func(*metastore.State) (metastore.Change, error) {
		return metastore.CreateAccessKey(key), nil
	})
	if err != nil {
		return "", "", err
	}
	return key.ID, secret, nil
}

// Reencrypt encrypts a key with the current secret, and reports whether it had another. Requests
// that are signed with the key continue undisturbed.
func (k *Keys) Reencrypt(store metastore.Store, key metastore.AccessKey) (changed bool, err error) {
	current, err := k.current()
	if err != nil || key.KeyVersion == current.Version() {
		return false, err
	}
	secret, err := k.decrypt(&key)
	if err != nil {
		return false, err
	}
	encrypt(current, &key, secret)
	err = store.Propose(func(*metastore.State) (metastore.Change, error) {
		return metastore.ReencryptAccessKey(key), nil
	})
	return err == nil, err
}

// SignReceipt returns the signatures of a receipt's text under the current and the previous secret.
// Any two nodes share one of these throughout a rotation. A signature is 0 if there is no such
// secret, or if it is so weak that a user could guess it from the signature.
func (k *Keys) SignReceipt(text string) (signatures [2]uint64) {
	current := k.signing.Load()
	if current == nil {
		secret, err := k.current()
		current = &secret
		if err == nil {
			k.signing.Store(current)
		}
	}
	for i, secret := range [...]string{string(*current), k.opts.PreviousSecret} {
		if len(secret) >= secretbox.MinSecretBytes {
			mac := hmac.New(sha256.New, []byte(secret))
			mac.Write([]byte("narad receipt " + text))
			signatures[i] = binary.BigEndian.Uint64(mac.Sum(nil))
		}
	}
	return signatures
}

func randomSecret() string { return (rand.Text() + rand.Text())[:secretLength] }

// keyBinding keeps a box from being moved to another key or user.
func keyBinding(key *metastore.AccessKey) []byte {
	return secretbox.Bind("access key", key.ID, key.User)
}

func encrypt(with secretbox.Secret, key *metastore.AccessKey, secret string) {
	var salt [secretbox.SaltBytes]byte
	rand.Read(salt[:])
	key.Box = with.Encrypt(secret, keyBinding(key), salt)
	key.KeyVersion = with.Version()
}

func (k *Keys) decrypt(key *metastore.AccessKey) (string, error) {
	open := func(secrets ...secretbox.Secret) (string, error) {
		return secretbox.Decrypt(key.Box, keyBinding(key), key.KeyVersion, secrets...)
	}
	secret, err := open(secretbox.Secret(k.opts.Secret), secretbox.Secret(k.opts.PreviousSecret))
	if errors.Is(err, secretbox.ErrOtherSecret) {
		var own secretbox.Secret
		if own, err = k.fileSecret(false); err == nil {
			secret, err = open(own)
		}
	}
	if err != nil {
		return "", fmt.Errorf("%w %s: %w", ErrKeyUnreadable, key.ID, err)
	}
	return secret, nil
}

// current returns the secret to encrypt with.
func (k *Keys) current() (secretbox.Secret, error) {
	if len(k.opts.Secret) >= secretbox.MinSecretBytes {
		return secretbox.Secret(k.opts.Secret), nil
	}
	if !k.opts.SingleNode || k.opts.DataDir == "" {
		return "", ErrWeakSecret
	}
	return k.fileSecret(true)
}

// fileSecret returns the secret in KeySecretFile. If there is no file, it durably creates one or
// returns the empty secret.
func (k *Keys) fileSecret(create bool) (secretbox.Secret, error) {
	if k.opts.DataDir == "" {
		return "", nil
	}
	k.fileMu.Lock()
	defer k.fileMu.Unlock()
	dir, err := vfs.OS{}.OpenRoot(k.opts.DataDir, false)
	if err != nil {
		return "", err
	}
	defer dir.Close()

	text, err := vfs.ReadFile(dir, KeySecretFile, 1<<10)
	if errors.Is(err, fs.ErrNotExist) {
		if !create {
			return "", nil
		}
		text = []byte(randomSecret() + "\n")
		err = vfs.ReplaceFile(dir, KeySecretFile, text)
	} else if err == nil && create {
		err = dir.Sync() // an earlier attempt may have failed after its rename
	}
	if err != nil {
		return "", fmt.Errorf("auth: %s: %w", KeySecretFile, err)
	}
	secret := strings.TrimSpace(string(text))
	if len(secret) < secretbox.MinSecretBytes {
		return "", fmt.Errorf("auth: %s holds no secret; restore it from a backup, or remove it "+
			"and replace all access keys", KeySecretFile)
	}
	return secretbox.Secret(secret), nil
}
