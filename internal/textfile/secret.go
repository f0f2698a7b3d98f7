package textfile

import (
	"errors"
	"fmt"
	"io"
	"strings"
)

// MaxSecretBytes limits a file that holds a password or a secret, and a line for [ReadLine].
const MaxSecretBytes = 4096

// ReadLine returns the next line of standard input, decoded and without its line break. It does not
// buffer, so that the rest remains for a second password or a payload.
func ReadLine(stdin io.Reader) (string, error) {
	var line []byte
	for b := make([]byte, 1); len(line) <= MaxSecretBytes; {
		n, err := stdin.Read(b)
		isEnd := n == 1 && b[0] == '\n'
		if !isEnd {
			line = append(line, b[:n]...)
		}
		if isEnd || errors.Is(err, io.EOF) && len(line) > 0 {
			text, err := decodeNamed(line, Stdin)
			return strings.TrimSuffix(string(text), "\r"), err
		}
		if err != nil {
			return "", errors.New("unexpected end of standard input")
		}
	}
	return "", fmt.Errorf("the line on standard input is longer than %d bytes", MaxSecretBytes)
}

// ReadPassword returns the password on the next line of standard input. See [Password].
func ReadPassword(stdin io.Reader) (string, error) {
	line, err := ReadLine(stdin)
	if err != nil {
		return "", err
	}
	return Password([]byte(line), "the line on "+Stdin)
}

// Password returns the only line of raw that is not empty. It refuses a space at either end, since
// nobody can see whether that is meant. Its errors include name, and never the password.
func Password(raw []byte, name string) (string, error) {
	text, err := decodeNamed(raw, name)
	password := strings.Trim(string(text), "\r\n")
	switch {
	case err != nil:
		return "", err
	case password == "":
		return "", fmt.Errorf("%s is empty", name)
	case password != strings.TrimSpace(password):
		return "", fmt.Errorf("%s has a space before or after the password; remove it", name)
	case strings.ContainsAny(password, "\r\n"):
		return "", fmt.Errorf("%s has several lines, but must have only the password", name)
	}
	return password, nil
}
