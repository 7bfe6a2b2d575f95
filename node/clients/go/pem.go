package annulus

import (
	"cmp"
	"crypto/tls"
	"os"
	"regexp"
	"strings"
)

// afterEndLine matches text that follows the end of a block on the same line.
var afterEndLine = regexp.MustCompile(`(?m)^(-----END [^-\n]+-----).+$`)

// readPEM reads a file, and removes what the command line accepts but package pem does not: a byte order mark, lines that end with only "\r",
// and text after the end of a block.
func readPEM(path string) ([]byte, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(strings.TrimPrefix(string(content), "\uFEFF"))
	return []byte(afterEndLine.ReplaceAllString(text, "$1")), nil
}

func readKeyPair(certificatePath, keyPath string) (tls.Certificate, error) {
	certificate, certificateErr := readPEM(certificatePath)
	key, keyErr := readPEM(keyPath)
	if err := cmp.Or(certificateErr, keyErr); err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(certificate, key)
}
