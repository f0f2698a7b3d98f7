package main

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func tree(files map[string]string) fstest.MapFS {
	all := fstest.MapFS{}
	for name, text := range files {
		all[name] = &fstest.MapFile{Data: []byte(text)}
	}
	return all
}

func TestCollect(t *testing.T) {
	repo := tree(map[string]string{
		"README.md": "[docs](docs/README.md#start) [news](NEWS.md) ![x](docs/x.png) [log](wal) [code](wal/a.go) f[T](v)",
		"docs/README.md": "# Index\nSee [B](b.md).\n## Start\n\nAfter [B](b.md):\n\n- [A](a.md): and [the rest](c.md).\n" +
			"\n## Later\n\n- [B](b.md), [code](../wal/a.go)\n",
		"docs/a.md": "# Long A", "docs/b.md": "", "docs/c.md": "# C", "NEWS.md": "# News",
		"docs/x.png": "picture", "wal/a.go": "code",
	})
	files, err := collect(repo, "")
	require.NoError(t, err)
	require.Equal(t, "[Overview](README.md)\n[Contents](docs/README.md)\n\n# Start\n\n- [A](docs/a.md)\n- [C](docs/c.md)\n"+
		"\n# Later\n\n- [B](docs/b.md)\n\n# Other pages\n\n- [News](NEWS.md)\n", string(files["SUMMARY.md"]))
	const common = "[docs](docs/index.md#start) [news](NEWS.md) ![x](docs/x.png) "
	require.Equal(t, common+`<abbr title="wal in the repository">log</abbr> [code](wal/a.go) f[T](v)`, string(files["README.md"]))
	require.Equal(t, "code", string(files["wal/a.go"]))

	files, err = collect(repo, "https://host.example")
	require.NoError(t, err)
	require.Equal(t, common+"[log](https://host.example/wal) [code](https://host.example/wal/a.go) f[T](v)", string(files["README.md"]))
	require.Equal(t, "picture", string(files["docs/x.png"]))
	require.NotContains(t, files, "wal/a.go")
}

func TestBrokenLinks(t *testing.T) {
	broken, err := brokenLinks(tree(map[string]string{
		"index.html": `<h1 id="top"><a href="#top"><a href="d/a.html#it"><a href="https://host.example/x"> href="text"`,
		"d/a.html":   `<p class="c" id="it"><a href="../index.html#gone"><img alt="x" src="gone.png"><a href="#top"><a href="../d">`,
	}))
	require.NoError(t, err)
	require.Equal(t, []string{"d/a.html: ../index.html#gone", "d/a.html: gone.png", "d/a.html: #top", "d/a.html: ../d"}, broken)
}
