package login

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// The tests of cmd/narad cover the precedence of flags, variables and contexts.

func TestWithScheme(t *testing.T) {
	for given, want := range map[string]string{
		"127.0.0.1:7942": "http://127.0.0.1:7942", "a:1, b:2": "http://a:1,http://b:2", "https://a:1": "https://a:1", "http://a/b": "http://a/b",
		"http://[::1]:7": "http://[::1]:7", "[::1]:7": "http://[::1]:7", "nowhere": "nowhere",
	} {
		require.Equal(t, want, WithScheme(given, "http"))
	}
}

func TestIsUnencryptedRemote(t *testing.T) {
	for url, want := range map[string]bool{
		"http://127.0.0.1:1": false, "http://localhost:1": false, "http://[::1]:1": false, "https://narad.example": false,
		"http://narad.example": true, "http://10.0.0.1:7942": true, "http://127.0.0.1.evil.example": true,
	} {
		require.Equal(t, want, isUnencryptedRemote(url), url)
	}
}
