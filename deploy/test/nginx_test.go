//go:build integration

package test

import (
	"bytes"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
)

// A rolling restart behind nginx.conf fails no produce and loses no message. (AVL-02)
func TestNginxRollingRestart(t *testing.T) {
	needs(t, "nginx")
	require.Empty(t, rollingRestart(t, (*cluster).nginx))
}

func TestNginxEndsAbandonedPolls(t *testing.T) {
	needs(t, "nginx")
	abandonPolls(t, (*cluster).nginx)
}

func TestNginxLeavesAFrozenNode(t *testing.T) {
	needs(t, "nginx")
	freezeNode(t, (*cluster).nginx)
}

// nginx.conf passes on what nginx's defaults drop or refuse.
func TestNginxPassesMessagesOn(t *testing.T) {
	needs(t, "nginx")
	c := boot(t, composeNodes(t))
	shippedAddr, defaultsAddr := c.endpoint().API, c.endpoint().API
	shipped := c.nginxAt(shippedAddr)[0]
	defaults := c.nginxAt(defaultsAddr, "underscores_in_headers on;", "", "ignore_invalid_headers off;", "",
		"client_max_body_size 17m;", "")[0]
	require.NoError(t, c.nodes[0].sh("narad topic add orders"))

	headers := map[string]string{"plain": "1", "trace_id": "2", "app.version": "3"}
	delivered := func(addr string) map[string]string {
		// The Go client would send the headers in the body.
		r, err := http.NewRequest("POST", "https://"+addr+"/v1/topics/orders/produce", strings.NewReader("{}"))
		require.NoError(t, err)
		r.SetBasicAuth("admin", adminPassword)
		r.Header.Set("Content-Type", "application/json")
		r.Header.Set("Origin", "https://"+addr) // as from the console
		for name, value := range headers {
			r.Header.Set("X-Narad-Header-"+name, value)
		}
		resp, err := web.Do(r)
		require.NoError(t, err)
		resp.Body.Close()
		require.Equal(t, http.StatusAccepted, resp.StatusCode)
		for {
			got, err := shipped.ConsumeBatch(t.Context(), "orders", client.ConsumeOptions{Wait: time.Second})
			require.NoError(t, err)
			if len(got) > 0 {
				errs := shipped.Settle(t.Context(), "orders", client.VerbAck, []string{got[0].Handle})
				require.NoError(t, errors.Join(errs...))
				return got[0].Headers
			}
		}
	}
	require.Equal(t, headers, delivered(shippedAddr))
	require.Equal(t, map[string]string{"plain": "1"}, delivered(defaultsAddr))

	large := slices.Repeat([]client.Outgoing{{Payload: bytes.Repeat([]byte("x"), 1e6)}}, 8)
	require.NoError(t, shipped.ProduceBatch(t.Context(), "orders", large))
	err := defaults.ProduceBatch(t.Context(), "orders", large[:2])
	refusal := new(client.Error)
	require.ErrorAs(t, err, &refusal)
	if refusal.Status != 0 { // otherwise nginx closed the connection during the upload
		require.Equal(t, http.StatusRequestEntityTooLarge, refusal.Status)
	}
}

func (c *cluster) nginx(edits ...string) [2]*client.Client {
	return c.nginxAt(c.endpoint().API, edits...)
}

// nginxAt starts nginx in front of the nodes, as one process that keeps its files in one directory.
func (c *cluster) nginxAt(addr string, edits ...string) [2]*client.Client {
	t, dir := c.t, c.t.TempDir()
	pair := issue()
	write(t, dir+"/narad.crt", pair.Cert)
	write(t, dir+"/narad.key", pair.Key)
	edits = append(edits, "listen 8443", "listen "+addr, "/etc/nginx", dir)
	write(t, dir+"/narad.conf", c.dns.Replace(shipped(t, "nginx.conf", edits...)))
	write(t, dir+"/main.conf", `daemon off; master_process off; pid nginx.pid; error_log stderr;
		events {}
		http {
			access_log off;
			client_body_temp_path body; proxy_temp_path proxy;
			fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
			include narad.conf;
		}`)
	return clientsOf(t, launch(t, dir, nil, "nginx", "-e", "stderr", "-p", dir, "-c", "main.conf"), addr)
}
