package main

// The image that is built from a release archive has no root certificates, and could not verify a
// remote cluster. These are used only if the system has none.
import _ "golang.org/x/crypto/x509roots/fallback"
