package config

import (
	"errors"
	"fmt"
	"strings"

	"narad/internal/textfile"
)

const (
	envClusterSecret  = "NARAD_CLUSTER_SECRET"
	envPreviousSecret = "NARAD_CLUSTER_SECRET_PREVIOUS"
)

// fileSuffix turns the variable of a secret into one that names a file with that secret.
const fileSuffix = "_FILE"

// secretFor returns the secret whose file a variable names.
func (l *loader) secretFor(variable string) (setting, bool) {
	s, known := l.byEnv[strings.TrimSuffix(variable, fileSuffix)]
	return s, known && s.key == ""
}

// secretFile applies a secret from a file. The secret's own variable sorts first, and so has been
// applied already.
func (l *loader) secretFile(s setting, path string, read func(string, int) ([]byte, error)) {
	origin := fromVariable + s.env + fileSuffix
	if l.loaded.Origin(s.env) == fromVariable+s.env {
		l.reject(s.env, "", origin, "set only one of the two variables")
		return
	}
	var value string
	raw, err := read(path, textfile.MaxSecretBytes)
	switch {
	case err != nil:
	case s.env == envClusterSecret || s.env == envPreviousSecret:
		value, err = l.exactSecret(s.env, raw, "the file "+path)
	default:
		value, err = textfile.Password(raw, "the file "+path)
	}
	if err != nil {
		l.reject(s.env, "", origin, err.Error())
		return
	}
	l.apply(s, value, origin)
}

// exactSecret returns the bytes of a file, without the line breaks at its end.
//
// The keys of peers and of stored credentials derive from those bytes. Dropping any, even a byte
// order mark, would silently change the keys of a cluster that has used the file. So a file with
// invisible bytes is refused, except as the previous secret, which lets a rotation replace it.
func (l *loader) exactSecret(variable string, raw []byte, name string) (string, error) {
	secret := strings.TrimRight(string(raw), "\r\n")
	switch err := checkVisible(secret); {
	case secret == "":
		return "", errors.New(name + " is empty")
	case err != nil && variable == envPreviousSecret:
		l.warn("%s is taken byte for byte from %s, %v", variable, name, err)
	case err != nil:
		return "", fmt.Errorf("%s, %w; if a cluster has used this file, keep it as %s and set a new secret",
			name, err, envPreviousSecret+fileSuffix)
	}
	return secret, nil
}

// checkVisible returns an error if someone who copies a secret by its looks would get another.
func checkVisible(secret string) error {
	text, err := textfile.Decode([]byte(secret))
	switch {
	case err != nil:
		return err
	case string(text) != secret:
		return errors.New("which has a byte order mark")
	case secret != strings.TrimSpace(secret):
		return errors.New("which has a space or a blank line before or after the secret")
	case strings.Contains(secret, "\r"):
		return errors.New("which has a carriage return within the secret")
	}
	return nil
}
