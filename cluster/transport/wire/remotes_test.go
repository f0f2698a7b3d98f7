package wire

var _ = sample("about_remotes", &AboutRemotes{JSON: []byte(`{"version":7}`)})
