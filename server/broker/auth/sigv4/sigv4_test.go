package sigv4

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	signer "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/stretchr/testify/require"
)

const (
	keyID  = "NKEXAMPLE"
	secret = "a secret"
	body   = `{"QueueName":"jobs"}`
)

var signedAt = time.Date(2026, 12, 27, 23, 59, 59, 0, time.UTC)

func newRequest(t testing.TB) *http.Request {
	r, err := http.NewRequest("POST", "http://narad:9324/0/jobs?a=1", strings.NewReader(body))
	require.NoError(t, err)
	r.Header.Set("X-Amz-Target", "AmazonSQS.GetQueueUrl")
	return r
}

// signWithSDK signs r with the oracle, and returns it as a server receives it.
func signWithSDK(t testing.TB, r *http.Request, body, region string, at time.Time) *http.Request {
	sum := sha256.Sum256([]byte(body))
	key := aws.Credentials{AccessKeyID: keyID, SecretAccessKey: secret}
	require.NoError(t, signer.NewSigner().SignHTTP(
		t.Context(), key, r, hex.EncodeToString(sum[:]), "sqs", region, at))
	var wire bytes.Buffer
	require.NoError(t, r.Write(&wire))
	received, err := http.ReadRequest(bufio.NewReader(&wire))
	require.NoError(t, err)
	return received
}

func verify(v *Verifier, r *http.Request, body string) error {
	s, err := Parse(r)
	if err != nil {
		return err
	}
	return v.Verify(s, []byte(body))
}

// SQS-31: whatever the SDK signs is accepted, and only with its own body.
func FuzzAgreesWithSDK(f *testing.F) {
	f.Add("", "", "", "")
	f.Add("000000000000/jobs", "x", "a", body)
	f.Add("a b//ü/../%2F*", "a b+c/=&~*ü", "  two   spaces, a comma ", "\x00\xff")
	f.Fuzz(func(t *testing.T, path, parameter, header, body string) {
		if strings.ContainsFunc(header, func(c rune) bool { return c < ' ' || c > '~' }) {
			t.Skip("net/http would not send this header unchanged")
		}
		query := url.Values{"Name.1": {parameter, "m"}, "Name.10": {""}, "Name.1.Key": {"k"}}
		u := url.URL{Scheme: "http", Host: "narad:80", Path: "/" + path, RawQuery: query.Encode()}
		r, err := http.NewRequest("POST", u.String(), strings.NewReader(body))
		require.NoError(t, err)
		r.Header["X-Amz-Note"] = []string{header, "second"}

		r = signWithSDK(t, r, body, "eu-west-1", signedAt)
		require.NoError(t, verify(NewVerifier(secret), r, body))
		require.ErrorIs(t, verify(NewVerifier(secret), r, body+" "), ErrMismatch)
	})
}

// No input crashes the parser, or passes without the secret.
func FuzzParse(f *testing.F) {
	r := signWithSDK(f, newRequest(f), body, "us-east-1", signedAt)
	f.Add(r.Header.Get("Authorization"), r.Header.Get("X-Amz-Date"), r.URL.RawQuery, " a  b")
	f.Add(algorithm+" Credential=////,SignedHeaders=;,Signature=0", "20260101T000000Z", "%", "")
	f.Fuzz(func(t *testing.T, authorization, date, query, target string) {
		r := newRequest(t)
		r.URL.RawQuery = query
		r.Header = http.Header{
			"Authorization": {authorization}, "X-Amz-Date": {date}, "X-Amz-Target": {target},
		}
		s, err := Parse(r)
		if err != nil {
			require.ErrorIs(t, err, ErrMalformed)
			return
		}
		require.ErrorIs(t, NewVerifier("another secret").Verify(s, []byte(body)), ErrMismatch)
	})
}

// SQS-31
func TestAlteredRequests(t *testing.T) {
	replace := func(old, new string) func(*http.Request) {
		return func(r *http.Request) {
			r.Header.Set("Authorization", strings.Replace(r.Header.Get("Authorization"), old, new, 1))
		}
	}
	set := func(name, value string) func(*http.Request) {
		return func(r *http.Request) { r.Header.Set(name, value) }
	}
	v := NewVerifier(secret)
	for name, c := range map[string]struct {
		alter func(*http.Request)
		want  error
	}{
		"unsigned header": {set("X-Forwarded-For", "10.0.0.1"), nil},
		"no spaces":       {replace(", ", ","), nil},
		"method":          {func(r *http.Request) { r.Method = "GET" }, ErrMismatch},
		"host":            {func(r *http.Request) { r.Host = "other" }, ErrMismatch},
		"path":            {func(r *http.Request) { r.URL.Path = "/0/other" }, ErrMismatch},
		"query":           {func(r *http.Request) { r.URL.RawQuery += "&b" }, ErrMismatch},
		"target":          {set("X-Amz-Target", "AmazonSQS.DeleteQueue"), ErrMismatch},
		"second target":   {func(r *http.Request) { r.Header.Add("X-Amz-Target", "x") }, ErrMismatch},
		"time":            {set("X-Amz-Date", "20261227T000000Z"), ErrMismatch},
		"region":          {replace("us-east-1", "us-east-2"), ErrMismatch},
		"no header":       {func(r *http.Request) { r.Header.Del("Authorization") }, ErrMissing},
		"two headers":     {func(r *http.Request) { r.Header.Add("Authorization", "x") }, ErrMalformed},
		"basic":           {set("Authorization", "Basic YTpi"), ErrMalformed},
		"day":             {set("X-Amz-Date", "20261228T000000Z"), ErrMalformed},
		"fraction":        {set("X-Amz-Date", "20261227T235959.5Z"), ErrMalformed},
		"bad query":       {func(r *http.Request) { r.URL.RawQuery += "&b=%" }, ErrMalformed},
		"bad region":      {replace("us-east-1", "a:b"), ErrMalformed},
		"long signature":  {replace("Signature=", "Signature=00"), ErrMalformed},
		"unsigned host":   {replace("host;", ""), ErrMalformed},
		"unsigned date":   {replace("x-amz-date;", ""), ErrMalformed},
		"unsigned target": {replace(";x-amz-target", ""), ErrMalformed},
		"repeated name":   {replace("host;", "host;host;"), ErrMalformed},
	} {
		r := signWithSDK(t, newRequest(t), body, "us-east-1", signedAt)
		require.NoError(t, verify(v, r, body))
		c.alter(r)
		require.ErrorIs(t, verify(v, r, body), c.want, name)
	}
}

func TestCachedKeyFollowsScope(t *testing.T) {
	v := NewVerifier(secret)
	for _, region := range []string{"a", "a", "b"} {
		for _, at := range []time.Time{signedAt, signedAt, signedAt.Add(time.Second)} {
			require.NoError(t, verify(v, signWithSDK(t, newRequest(t), body, region, at), body))
		}
	}
}

func TestSign(t *testing.T) {
	ours, theirs := newRequest(t), newRequest(t)
	theirs.Body, theirs.ContentLength = nil, 0 // or the SDK would sign the length too
	Sign(ours, []byte(body), keyID, secret, "local", "sqs", signedAt)
	signWithSDK(t, theirs, body, "local", signedAt)
	require.Equal(t, theirs.Header, ours.Header)

	s, err := Parse(ours)
	require.NoError(t, err)
	require.Equal(t, []string{keyID, "local", "sqs"}, []string{s.KeyID, s.Region, s.Service})
	for _, skew := range []time.Duration{MaxSkew, -MaxSkew} {
		require.NoError(t, s.CheckTime(signedAt.Add(skew)))
		require.ErrorIs(t, s.CheckTime(signedAt.Add(skew+skew/100)), ErrSkew)
	}
}
