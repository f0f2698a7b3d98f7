package compattest

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"
)

// The files of an archive, besides NODE/data for each node.
const (
	recordFile = "record.json"
	exportFile = "export.jsonl" // the topic exportedTopic, if the build could export
	backupDir  = "backup"       // from before the undispatched messages, if the build could back up
)

const exportedTopic = "tracked"

// The settings and credentials of every node.
const admin = "admin:the password of the admin"

var environ = []string{
	"NARAD_SECURITY_ENABLED=true",
	"NARAD_ADMIN_PASSWORD=" + strings.TrimPrefix(admin, "admin:"),
	"NARAD_CLUSTER_SECRET=a secret that is long enough to seal passwords",
	"NARAD_REMOTES_API_HOP_ENCRYPTED=true",
}

// record says what the data directories of an archive contain. testdata/library writes it too.
type record struct {
	Written time.Time
	// Peers is cluster.peers, or empty for a single node.
	Peers []string
	// Key is an access key of the admin.
	Key aws.Credentials
	// Open has the open messages by topic and payload, with fields of the list of messages. "due"
	// is about when a delay or a backoff ends.
	Open map[string]map[string]object
	// Owed has the payloads that a delayed or paused child has yet to copy.
	Owed map[string][]string
	// Expiring lists the topics whose open messages do not outlast the retention.
	Expiring []string
	// Exchanges read the settings, the users and the stored messages, and use IDs and leases.
	Exchanges []exchange
	// Restorable has further exchanges, which must also be the same after a restore of the backup.
	Restorable []exchange
	// Topics has each engine.Topic, if the library wrote the data.
	Topics []any
}

// exchange is a request, and the part of its response that must not change.
type exchange struct {
	User     string // name:password
	Request  string // "METHOD /path", or the name of an SQS action
	Body     any
	Response any
	Refusal  int `json:",omitempty"` // the status, if the request must fail
}

// refusal is a response whose status is not 2xx.
type refusal struct {
	request string
	status  int
	body    []byte
}

func (r refusal) Error() string { return fmt.Sprintf("%s: %d: %s", r.request, r.status, r.body) }

type object = map[string]any

// api is a client of one node, in both protocols.
type api struct {
	t           *testing.T
	http        *http.Client
	native, sqs string // addresses
	key         aws.Credentials
	now         func() time.Time // the node's wall clock
}

// send returns the decoded response to e. Any status but 2xx is a [refusal].
func (a *api) send(e exchange) (response any, err error) {
	var body []byte
	if e.Body != nil {
		body = must(json.Marshal(e.Body))
	}
	var r *http.Request
	if method, path, native := strings.Cut(e.Request, " "); native {
		r = must(http.NewRequest(method, "http://"+a.native+path, bytes.NewReader(body)))
		r.Header.Set("X-Narad-Client", "test")
		name, password, _ := strings.Cut(e.User, ":")
		r.SetBasicAuth(name, password)
	} else {
		r = must(http.NewRequest("POST", "http://"+a.sqs, bytes.NewReader(body)))
		r.Header.Set("Content-Type", "application/x-amz-json-1.0")
		r.Header.Set("X-Amz-Target", "AmazonSQS."+e.Request)
		sum := fmt.Sprintf("%x", sha256.Sum256(body))
		err := v4.NewSigner().SignHTTP(a.t.Context(), a.key, r, sum, "sqs", "us-east-1", time.Now())
		require.NoError(a.t, err)
	}

	resp, err := a.http.Do(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode/100 != 2 {
		err = refusal{e.Request, resp.StatusCode, text}
	}
	if err == nil && len(text) > 0 {
		err = json.Unmarshal(text, &response)
	}
	return response, err
}

// repeat makes the request of e, and returns an error unless its outcome is the recorded one.
func (a *api) repeat(e exchange) error {
	response, err := a.send(e)
	if refused, ok := errors.AsType[refusal](err); ok && refused.status == e.Refusal {
		return nil
	}
	switch {
	case err != nil:
		return err
	case e.Refusal != 0:
		return fmt.Errorf("%s was not refused with %d", e.Request, e.Refusal)
	case e.Response == nil:
		return nil
	}
	return contains(response, e.Response, e.Request)
}

// do makes a request as the admin, which must succeed.
func (a *api) do(request string, body any) object {
	a.t.Helper()
	response, err := a.send(exchange{User: admin, Request: request, Body: body})
	require.NoError(a.t, err)
	fields, _ := response.(object)
	return fields
}

// await waits for check to succeed.
func await(t *testing.T, limit time.Duration, check func() error) {
	t.Helper()
	deadline := time.Now().Add(limit)
	for pause := 20 * time.Millisecond; ; pause = min(2*pause, 2*time.Second) {
		err := check()
		if err == nil || time.Now().After(deadline) {
			require.NoError(t, err)
			return
		}
		time.Sleep(pause)
	}
}

// pack writes the contents of dir to a .tar.zst file.
func pack(t *testing.T, dir, path string) {
	var archive bytes.Buffer
	compressor := must(zstd.NewWriter(&archive, zstd.WithEncoderLevel(zstd.SpeedBestCompression)))
	w := tar.NewWriter(compressor)
	require.NoError(t, errors.Join(w.AddFS(os.DirFS(dir)), w.Close(), compressor.Close()))
	require.NoError(t, os.WriteFile(path, archive.Bytes(), 0o644))
}

// unpack extracts an archive into a new directory, and reads its record.
func unpack(t *testing.T, path string) (dir string, rec *record) {
	dir = t.TempDir()
	decompressor := must(zstd.NewReader(bytes.NewReader(must(os.ReadFile(path)))))
	defer decompressor.Close()
	for r := tar.NewReader(decompressor); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		require.NoError(t, err)
		name := filepath.Join(dir, h.Name)
		if h.Typeflag == tar.TypeDir {
			require.NoError(t, os.Mkdir(name, 0o700))
			continue
		}
		f := must(os.OpenFile(name, os.O_CREATE|os.O_WRONLY, 0o600))
		_, err = io.Copy(sparse{f}, r)
		require.NoError(t, errors.Join(err, f.Truncate(h.Size), f.Close(), os.Chtimes(name, h.ModTime, h.ModTime)))
	}
	require.NoError(t, json.Unmarshal(must(os.ReadFile(filepath.Join(dir, recordFile))), &rec))
	return dir, rec
}

// sparse skips blocks of zeros, which make up nearly all of a preallocated file.
type sparse struct{ f *os.File }

func (s sparse) Write(b []byte) (int, error) {
	if bytes.Count(b, []byte{0}) < len(b) {
		return s.f.Write(b)
	}
	_, err := s.f.Seek(int64(len(b)), io.SeekCurrent)
	return len(b), err
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
