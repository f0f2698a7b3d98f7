// Package sigv4 verifies requests that are signed with AWS Signature Version 4 in the Authorization
// header. Presigned URLs and unsigned or streamed payloads are not supported.
//
// This package is not a stable API.
//
// A signature proves that the sender knows a secret, and covers the method, path, query, body and
// some headers. It hides nothing, and whoever sees a request can replay it for [MaxSkew].
package sigv4

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// MaxSkew is how far the time of a signature may be from the verifier's clock.
const MaxSkew = 15 * time.Minute

const (
	algorithm  = "AWS4-HMAC-SHA256"
	terminator = "aws4_request"
	timeLayout = "20060102T150405Z"
	dayLength  = len("20060102")
	maxName    = 128 // bytes in a key ID, a region or a service
)

// The texts of these errors, and of those that wrap them, are safe to send to the client.
var (
	ErrMissing   = errors.New("the request has no Authorization header")
	ErrMalformed = errors.New("malformed signature")
	ErrSkew      = errors.New("signature expired")
	ErrMismatch  = errors.New("the signature does not match; check the secret access key, " +
		"and that no proxy changes the Host header or the path")
)

func malformed(why string) error { return fmt.Errorf("%w: %s", ErrMalformed, why) }

// Signature is what a request claims. None of it can be trusted until [Verifier.Verify] succeeds.
type Signature struct {
	KeyID, Region, Service string
	Time                   time.Time

	stamp     string // Time, as it was sent
	scope     string // day/region/service/terminator
	canonical []byte // the canonical request, without the body's hash at its end
	mac       [sha256.Size]byte
}

// Parse reads the signature of r. It does not read the body. The signature must cover Host,
// X-Amz-Date, and X-Amz-Target if r has one. The error is [ErrMissing] or wraps [ErrMalformed].
func Parse(r *http.Request) (*Signature, error) {
	values := r.Header["Authorization"]
	if len(values) == 0 {
		return nil, ErrMissing
	}
	if len(values) > 1 {
		return nil, malformed("there are several Authorization headers")
	}
	credential, signed, mac, err := splitAuthorization(values[0])
	if err != nil {
		return nil, err
	}

	s := &Signature{stamp: r.Header.Get("X-Amz-Date")}
	s.Time, err = time.Parse(timeLayout, s.stamp)
	if err != nil || len(s.stamp) != len(timeLayout) { // Parse accepts fractions of a second
		return nil, malformed("X-Amz-Date must have the form " + timeLayout)
	}
	if err := s.setCredential(credential); err != nil {
		return nil, err
	}
	raw, err := hex.DecodeString(mac)
	if err != nil || len(raw) != len(s.mac) {
		return nil, malformed("Signature must be 64 hexadecimal digits")
	}
	copy(s.mac[:], raw)

	names := strings.Split(signed, ";")
	if err := checkSigned(r, names); err != nil {
		return nil, err
	}
	if s.canonical, err = canonicalRequest(r, names); err != nil {
		return nil, err
	}
	return s, nil
}

// splitAuthorization returns the three parameters of an Authorization header.
func splitAuthorization(header string) (credential, signed, mac string, err error) {
	parameters, ok := strings.CutPrefix(header, algorithm+" ")
	if !ok {
		return "", "", "", malformed("Authorization must begin with " + algorithm)
	}
	count := 0
	for parameter := range strings.SplitSeq(parameters, ",") {
		count++
		switch name, value, _ := strings.Cut(strings.TrimSpace(parameter), "="); name {
		case "Credential":
			credential = value
		case "SignedHeaders":
			signed = value
		case "Signature":
			mac = value
		}
	}
	if count != 3 || credential == "" || signed == "" || mac == "" {
		return "", "", "", malformed("Authorization needs Credential, SignedHeaders and Signature")
	}
	return credential, signed, mac, nil
}

func (s *Signature) setCredential(credential string) error {
	parts := strings.SplitN(credential, "/", 5)
	if len(parts) != 5 || parts[4] != terminator {
		return malformed("Credential must be key/day/region/service/" + terminator)
	}
	if parts[1] != s.stamp[:dayLength] {
		return malformed("the day in Credential differs from X-Amz-Date")
	}
	s.KeyID, s.Region, s.Service = parts[0], parts[2], parts[3]
	if !isName(s.KeyID) || !isName(s.Region) || !isName(s.Service) {
		return malformed("the key, region and service must consist of A-Z a-z 0-9 - . _ ~")
	}
	s.scope = credential[len(s.KeyID)+1:]
	return nil
}

func isName(s string) bool {
	for i := range len(s) {
		if !isUnreserved(s[i]) {
			return false
		}
	}
	return s != "" && len(s) <= maxName
}

// checkSigned validates the names of the signed headers.
func checkSigned(r *http.Request, names []string) error {
	for i, name := range names {
		// A repeated name would let a small request make us copy a large header many times.
		if name != strings.ToLower(name) || (i > 0 && names[i-1] >= name) {
			return malformed("SignedHeaders must be in lower case, sorted and distinct")
		}
	}
	if !slices.Contains(names, "host") || !slices.Contains(names, "x-amz-date") {
		return malformed("SignedHeaders must include host and x-amz-date")
	}
	// The target names the action. Unsigned, it could turn a recorded read into a deletion.
	if len(r.Header["X-Amz-Target"]) > 0 && !slices.Contains(names, "x-amz-target") {
		return malformed("SignedHeaders must include x-amz-target")
	}
	return nil
}

// canonicalRequest returns the text that is signed, up to the hash of the body.
func canonicalRequest(r *http.Request, signed []string) ([]byte, error) {
	query, err := canonicalQuery(r.URL.RawQuery)
	if err != nil {
		return nil, err
	}
	b := make([]byte, 0, 512)
	b = append(b, r.Method...)
	b = append(b, '\n')
	// Every service but S3 escapes the escaped path again.
	b = appendEscaped(b, cmp.Or(r.URL.EscapedPath(), "/"), true)
	b = append(b, '\n')
	b = append(b, query...)
	b = append(b, '\n')
	for _, name := range signed {
		b = append(b, name...)
		b = append(b, ':')
		b = appendHeader(b, r, name)
		b = append(b, '\n')
	}
	b = append(b, '\n')
	b = append(b, strings.Join(signed, ";")...)
	return append(b, '\n'), nil
}

// canonicalQuery escapes the parameters uniformly, and sorts them by name and then by value.
func canonicalQuery(raw string) (string, error) {
	if raw == "" {
		return "", nil
	}
	values, err := url.ParseQuery(raw)
	if err != nil {
		return "", malformed("the query string is invalid")
	}
	var pairs [][]string
	for name, all := range values { // order-free: sorted below
		name = string(appendEscaped(nil, name, false))
		for _, value := range all {
			pairs = append(pairs, []string{name, string(appendEscaped(nil, value, false))})
		}
	}
	slices.SortFunc(pairs, slices.Compare)
	parameters := make([]string, len(pairs))
	for i, pair := range pairs {
		parameters[i] = strings.Join(pair, "=")
	}
	return strings.Join(parameters, "&"), nil
}

// appendHeader appends a header's values, trimmed and with each run of spaces reduced to one.
func appendHeader(b []byte, r *http.Request, name string) []byte {
	// net/http keeps these two outside the map.
	if name == "host" {
		return append(b, cmp.Or(r.Host, r.URL.Host)...)
	}
	values := r.Header.Values(name)
	if name == "content-length" && len(values) == 0 {
		return strconv.AppendInt(b, r.ContentLength, 10)
	}

	for i, value := range values {
		if i > 0 {
			b = append(b, ',')
		}
		value = strings.TrimSpace(value)
		for j := range len(value) {
			if value[j] != ' ' || value[j-1] != ' ' {
				b = append(b, value[j])
			}
		}
	}
	return b
}

func isUnreserved(c byte) bool {
	letter := ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z')
	digit := '0' <= c && c <= '9'
	return letter || digit || c == '-' || c == '.' || c == '_' || c == '~'
}

func appendEscaped(b []byte, s string, keepSlash bool) []byte {
	const digits = "0123456789ABCDEF"
	for _, c := range []byte(s) {
		if isUnreserved(c) || (keepSlash && c == '/') {
			b = append(b, c)
		} else {
			b = append(b, '%', digits[c>>4], digits[c&15])
		}
	}
	return b
}

// CheckTime returns an error that wraps [ErrSkew] if s was made more than [MaxSkew] from now.
func (s *Signature) CheckTime(now time.Time) error {
	if now.Sub(s.Time).Abs() <= MaxSkew {
		return nil
	}
	return fmt.Errorf("%w: it was made at %s, but the server's time is %s",
		ErrSkew, s.stamp, now.UTC().Format(timeLayout))
}

// compute returns the MAC that s must have.
func (s *Signature) compute(signingKey, body []byte) []byte {
	bodySum := sha256.Sum256(body)
	requestSum := sha256.Sum256(hex.AppendEncode(slices.Clip(s.canonical), bodySum[:]))
	return sum(signingKey, algorithm+"\n"+s.stamp+"\n"+s.scope+"\n"+hex.EncodeToString(requestSum[:]))
}

func sum(key []byte, text string) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(text))
	return mac.Sum(nil)
}

// signingKey is the key that a secret yields for one day, region and service.
type signingKey struct {
	scope string
	key   []byte
}

func derive(secret, scope string) *signingKey {
	key := []byte("AWS4" + secret)
	for part := range strings.SplitSeq(scope, "/") {
		key = sum(key, part)
	}
	return &signingKey{strings.Clone(scope), key}
}

// Verifier checks signatures against one secret. It is safe for concurrent use.
type Verifier struct {
	secret string
	latest atomic.Pointer[signingKey] // of the last valid signature, so a forger cannot evict it
}

// NewVerifier returns a verifier for a secret access key.
func NewVerifier(secret string) *Verifier { return &Verifier{secret: secret} }

// Verify returns [ErrMismatch] unless s was made with the secret, for its request with this body.
// The caller checks the key ID, the service and the time.
func (v *Verifier) Verify(s *Signature, body []byte) error {
	k := v.latest.Load()
	cached := k != nil && k.scope == s.scope
	if !cached {
		k = derive(v.secret, s.scope)
	}
	if !hmac.Equal(s.mac[:], s.compute(k.key, body)) {
		return ErrMismatch
	}
	if !cached {
		v.latest.Store(k)
	}
	return nil
}

// Sign sets the X-Amz-Date and Authorization headers of r, which will be sent with body. It panics
// if r has an invalid query string. It is for tests and benchmarks.
func Sign(r *http.Request, body []byte, keyID, secret, region, service string, now time.Time) {
	s := &Signature{stamp: now.UTC().Format(timeLayout)}
	s.scope = strings.Join([]string{s.stamp[:dayLength], region, service, terminator}, "/")
	r.Header.Set("X-Amz-Date", s.stamp)
	signed := []string{"host", "x-amz-date"}
	if r.Header.Get("X-Amz-Target") != "" {
		signed = append(signed, "x-amz-target")
	}

	var err error
	if s.canonical, err = canonicalRequest(r, signed); err != nil {
		panic(err)
	}
	mac := s.compute(derive(secret, s.scope).key, body)
	r.Header.Set("Authorization", fmt.Sprintf("%s Credential=%s/%s, SignedHeaders=%s, Signature=%x",
		algorithm, keyID, s.scope, strings.Join(signed, ";"), mac))
}
