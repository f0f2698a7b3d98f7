package httpfront

import (
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestClientAddress(t *testing.T) {
	proxies := []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
	for _, c := range [][3]string{
		{"1.1.1.1:80", "2.2.2.2", "1.1.1.1"},
		{"10.0.0.1:80", "", "10.0.0.1"},
		{"10.0.0.1:80", "3.3.3.3, 2.2.2.2", "2.2.2.2"},
		{"10.0.0.1:80", "3.3.3.3|2.2.2.2:5, 10.0.0.2", "2.2.2.2"},
		{"10.0.0.1:80", "3.3.3.3, junk", "10.0.0.1"},
		{"[::ffff:10.0.0.1]:80", "2001:db8::1:2", "2001:db8::/64"},
		{"pipe", "2.2.2.2", "pipe"},
	} {
		r := &http.Request{RemoteAddr: c[0], Header: http.Header{"X-Forwarded-For": strings.Split(c[1], "|")}}
		require.Equal(t, c[2], clientAddress(r, proxies), c)
	}
}
