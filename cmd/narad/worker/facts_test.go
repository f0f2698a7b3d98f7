//go:build unix

package worker

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/engine"
	"narad/internal/testutil/testcluster"
)

// awkward is a message at the edge of what a producer may send.
type awkward struct {
	key                 string
	headers, attributes map[string]string
	mayOmit             bool // the key or attributes
}

func awkwardMessages() map[string]awkward {
	type values = map[string]string
	// fill returns n values that repeat text, and take the given bytes together with their names.
	fill := func(n, bytes int, name, text string) values {
		all := values{}
		for i := range n {
			all[fmt.Sprintf("%s%02d", name, i)] = strings.Repeat(text, (bytes/n-len(name)-2)/len(text))
		}
		return all
	}
	const limit = engine.MaxHeaderBytes
	all := map[string]awkward{
		"header names": {headers: values{"trace_id": "1", "app.version": "2", "-": "3", "_": "4"}},
		"attribute names": {attributes: values{
			"größe": "1", "a b": "2", "a:b": "3", "a=b": "4", "😀": "5", `"\`: "6", "AWS.SenderId": "7", "a": "8",
		}},
		"collisions": {
			headers:    values{"a-b": "1", "a_b": "2", "a.b": "3", "c": "ü", "c-base64": "4"},
			attributes: values{"Color": "5", "color": "6", "d": "\x00", "d-Base64": "7"},
		},
		"values": {
			key:     " k",
			headers: values{"a": " 1 ", "b": "", "c": "\t", "d": "ü", "e_": " ", "f_": `"<\`, "g_": ""},
		},
		"long name":         {headers: values{strings.Repeat("n", limit-1): "1"}},
		"long content type": {headers: values{"content-type": strings.Repeat("t", limit-12)}},
		"longest line":      {headers: values{"a": strings.Repeat("x", maxLine-len("X-Narad-Header-A: \r\n"))}},
		"long key":          {key: strings.Repeat("k", 20<<10)},
		"large attribute":   {attributes: values{"a": strings.Repeat("x", 5000)}},
		"many attributes":   {attributes: fill(engine.MaxAttributes, 16<<10, "a", "ü")},
		"everything": {
			key:        strings.Repeat("\x00", engine.MaxKey),
			headers:    fill(engine.MaxHeaders, limit, "h_", "ü"),
			attributes: fill(engine.MaxAttributes, 20<<10, strings.Repeat("ü", 127), "\x00"),
			mayOmit:    true,
		},
		"largest attribute": {attributes: values{"a": strings.Repeat("x", engine.MaxPayload)}, mayOmit: true},
	}
	for _, n := range []int{1, 2, 3, 4, 5, 9, engine.MaxHeaders} {
		for _, name := range []string{"h", "h_"} {
			for _, text := range []string{"x", "ü", " ", `"`, "<"} {
				all[fmt.Sprintf("%d times %s of %q", n, name, text)] = awkward{headers: fill(n, limit, name, text)}
			}
		}
	}
	return all
}

func (a awkward) message() *client.Message {
	m := &client.Message{Topic: "t", Key: []byte(a.key), Headers: a.headers, Payload: []byte("1")}
	for name, value := range a.attributes {
		m.Attributes = append(m.Attributes, client.Attribute{Name: name, Value: []byte(value)})
	}
	return m
}

// requireArrived reads the message from a handler's variables, as the guide describes.
func (a awkward) requireArrived(t *testing.T, prefix string, variables map[string]string) {
	extra := map[string]any{}
	if text, ok := variables[prefix+"EXTRA"]; ok {
		for n := 2; variables[fmt.Sprint(prefix, "EXTRA_", n)] != ""; n++ {
			text += variables[fmt.Sprint(prefix, "EXTRA_", n)]
		}
		require.NoError(t, json.Unmarshal([]byte(text), &extra))
	}
	inExtra := func(kind, name string) (string, bool) {
		value := extra[kind]
		if values, ok := value.(map[string]any); ok {
			value = values[name]
		}
		text, ok := value.(string)
		return text, ok
	}
	omitted := 0
	check := func(kind, field, name, want string) {
		variable, encoded := prefix+variableName(field+name), base64.StdEncoding.EncodeToString([]byte(want))
		got, ok := inExtra(kind, name)
		if !ok {
			if got, ok = inExtra(kind+"_base64", name); ok {
				want = encoded
			} else if got, ok = variables[variable]; !ok {
				got, ok = variables[variable+"_BASE64"]
				want = encoded
			}
		}
		if !ok && a.mayOmit && kind != kindHeader {
			omitted++
			return
		}
		require.True(t, ok && got == want, "%s %.40q is %.40q", kind, name, got)
	}
	check(kindKey, "Key", "", a.key)
	for name, value := range a.headers {
		check(kindHeader, "Header-", name, value)
	}
	for name, value := range a.attributes {
		check(kindAttribute, "Attribute-", name, value)
	}
	require.Equal(t, strings.TrimPrefix(fmt.Sprint(omitted), "0"), variables[prefix+"OMITTED"])
}

func TestAwkwardMessagesReachACommand(t *testing.T) {
	for name, a := range awkwardMessages() {
		t.Run(name, func(t *testing.T) {
			c, output, release := shell(t, `env >"$ENV_FILE"`)
			path := filepath.Join(t.TempDir(), "env")
			c.env = append(c.env, "ENV_FILE="+path)
			require.Equal(t, result{outcome: done}, c.handle(t.Context(), a.message()))
			release()
			rest(t, output)

			text, err := os.ReadFile(path)
			require.NoError(t, err)
			variables := map[string]string{}
			for line := range strings.SplitSeq(string(text), "\n") {
				name, value, _ := strings.Cut(line, "=")
				variables[name] = value
			}
			a.requireArrived(t, envPrefix, variables)
		})
	}
}

const recordingApp = `
import json
def app(environ, start_response):
    environ["wsgi.input"].read()
    with open("request.json", "w") as file:
        json.dump({k: v for k, v in environ.items() if k.startswith("HTTP_")}, file)
    start_response("204 No Content", [])
    return []
`

// nginxConfig sets nothing but paths and addresses.
const nginxConfig = `daemon off; master_process off; pid nginx.pid; error_log stderr;
events {}
http {
	access_log off;
	client_body_temp_path body; proxy_temp_path proxy;
	fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
	server { listen %s; location / { proxy_pass http://%s; } }
}`

func TestAwkwardMessagesReachAnApplicationBehindGunicornAndNginx(t *testing.T) {
	t.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin")
	dir := t.TempDir()
	// serve runs the command for a free address, until the test ends.
	serve := func(command func(addr string) []string) *Endpoint {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		ln.Close()
		args := command(ln.Addr().String())
		if _, err := exec.LookPath(args[0]); err != nil {
			t.Skipf("%s is not installed", args[0])
		}
		p, err := testcluster.Run(dir, nil, args)
		require.NoError(t, err)
		t.Cleanup(func() { p.Stop() })
		e := endpointAt(t, "http://"+ln.Addr().String())
		e.header.Set("Authorization", "Bearer "+strings.Repeat("t", 2000))
		require.Eventually(t, func() bool { return e.probe(t.Context()) == nil }, time.Minute, 10*time.Millisecond)
		return e
	}
	gunicorn := serve(func(addr string) []string {
		require.NoError(t, os.WriteFile(filepath.Join(dir, "app.py"), []byte(recordingApp), 0o600))
		return []string{"gunicorn", "--bind", addr, "app:app"}
	})
	nginx := serve(func(addr string) []string {
		config := fmt.Appendf(nil, nginxConfig, addr, gunicorn.address)
		require.NoError(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), config, 0o600))
		return []string{"nginx", "-e", "stderr", "-p", dir, "-c", "nginx.conf"}
	})

	for server, e := range map[string]*Endpoint{"gunicorn": gunicorn, "nginx": nginx} {
		for name, a := range awkwardMessages() {
			t.Run(server+"/"+name, func(t *testing.T) {
				require.Equal(t, result{outcome: done}, e.handle(t.Context(), a.message()))
				text, err := os.ReadFile(filepath.Join(dir, "request.json"))
				require.NoError(t, err)
				var variables map[string]string
				require.NoError(t, json.Unmarshal(text, &variables))
				a.requireArrived(t, "HTTP_X_NARAD_", variables)
			})
		}
	}
}

// An application that gets such a header need not read Extra.
func TestHeaderKeepsItsOwnNameWhereHTTPAllowsIt(t *testing.T) {
	long := strings.Repeat("x", 8000)
	header := new(Endpoint).headersOf(&client.Message{
		Headers: map[string]string{"trace_id": "1", "a": long, "b": long, "c-d": "2", "c_d": "3"},
	})
	for name, want := range map[string]string{"trace_id": "1", "a": long, "b": long, "c-d": "2", "c_d": ""} {
		require.Equal(t, want, header.Get("X-Narad-Header-"+name), name)
	}
	require.Equal(t, `{"headers":{"c-d":"2","c_d":"3","trace_id":"1"}}`, header.Get("X-Narad-Extra"))
}

func TestNameThatLooksEncodedIsAlsoInExtra(t *testing.T) {
	header := new(Endpoint).headersOf(&client.Message{Headers: map[string]string{"a-base64": "1", "b": "ü"}})
	require.Equal(t, "1", header.Get("X-Narad-Header-A-Base64"))
	require.Equal(t, `{"headers":{"a-base64":"1"}}`, header.Get("X-Narad-Extra"))
}
