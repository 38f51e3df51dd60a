package main

import (
	"io"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/util/setting"
)

// This file keeps misplaced credentials out of the output, which often ends up in the log of a CI job. Suppose that an
// operator types "clusterkit keys show token $SECRET". The parser would quote the unexpected argument.
//
// A secret has a checksum, so run recognizes it and refuses the command. A token or a mistyped secret has none, and
// could be a table's key. The command therefore runs, but its errors and warnings hide the word.

const (
	// secretChars is the length of a secret without its final "=".
	secretChars = 43
	// minHiddenChars is the length from which a known token, or a piece of one, is hidden. A shorter one could be in
	// any message.
	minHiddenChars = 8
	hiddenWord     = "[hidden]"
)

var (
	// base64Word matches long words in the alphabets of base64, which include those of base32 and hexadecimal.
	base64Word = regexp.MustCompile(`[A-Za-z0-9+/_-]{22,}=?`)
	hexDigits  = regexp.MustCompile(`[0-9a-fA-F]{32,}`)
	// pemBody matches the content of a key's file, and pemLine each line of that, including the short last one.
	pemBody = regexp.MustCompile(`-----BEGIN [^-]+-----[^-]+`)
	pemLine = regexp.MustCompile(`[A-Za-z0-9+/]{8,}`)
	// clusterIDFlag matches a word that looks random, but is public. An error repeats it in the command to run next.
	clusterIDFlag = regexp.MustCompile(`--cluster-id[ =][A-Z2-7]{26}( |$)`)
)

// containsSecret reports whether any part of arg is a cluster's secret, with or without its final "=".
func containsSecret(arg string) bool {
	for _, word := range base64Word.FindAllString(arg, -1) {
		for ; len(word) >= secretChars; word = word[1:] {
			if _, err := credential.ParseSecrets(word[:secretChars] + "="); err == nil {
				return true
			}
		}
	}
	return false
}

// possibleCredentials returns the secrets and PEM keys in arg. It also returns the parts that look random, because
// those may be tokens.
func possibleCredentials(arg string) []string {
	found := hexDigits.FindAllString(arg, -1)
	for _, body := range pemBody.FindAllString(arg, -1) {
		found = append(found, pemLine.FindAllString(body, -1)...)
	}
	for _, word := range base64Word.FindAllString(arg, -1) {
		capitals := 0
		for _, r := range word {
			if unicode.IsUpper(r) {
				capitals++
			}
		}
		// Two fifths of random base64 are capitals. A flag such as --a-long-name-of-a-flag= has none.
		isPadded := strings.HasSuffix(word, "=") && capitals > 0
		if isPadded || 5*capitals >= len(word) || containsSecret(word) {
			found = append(found, strings.Trim(word, "-=")) // The parser treats these characters as syntax.
		}
	}
	return found
}

// flagVariables returns the values of CLUSTER_SECRET_FILE and of all CLUSTERKIT_ variables, which covers those that set
// flags. It omits CLUSTERKIT_TOKEN, where a token belongs.
func flagVariables() (values []string) {
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		if name == "CLUSTER_SECRET_FILE" || (strings.HasPrefix(name, "CLUSTERKIT_") && name != "CLUSTERKIT_TOKEN") {
			values = append(values, setting.Trim(value))
		}
	}
	return values
}

// hideCredentials returns a writer that replaces the possible credentials in args and in the variables for flags,
// including that of CLUSTERKIT_TOKEN. The path of an existing file is no credential, even if it has many capitals.
// The writer finds a word only within one Write.
func hideCredentials(w io.Writer, args []string) io.Writer {
	isFile := func(path string) bool {
		_, err := os.Stat(path)
		return err == nil
	}
	line := strings.Join(slices.DeleteFunc(slices.Concat(args, flagVariables()), isFile), " ")
	words := possibleCredentials(clusterIDFlag.ReplaceAllString(line, ""))
	token := setting.Trim(os.Getenv("CLUSTERKIT_TOKEN"))
	if len(token) >= minHiddenChars && strings.Contains(line, token) {
		words = append(words, token)
	}
	var pairs []string
	for _, word := range words {
		// An error of a request quotes its URL, and an address is cut at a slash.
		forms := []string{word, url.PathEscape(word), url.QueryEscape(word)}
		for piece := range strings.SplitSeq(word, "/") {
			if len(piece) >= minHiddenChars {
				forms = append(forms, piece)
			}
		}
		for _, form := range forms {
			pairs = append(pairs, form, hiddenWord)
		}
	}
	return replacingWriter{w, strings.NewReplacer(pairs...)}
}

type replacingWriter struct {
	w        io.Writer
	replacer *strings.Replacer
}

// Write implements io.Writer.
func (r replacingWriter) Write(b []byte) (int, error) {
	if _, err := io.WriteString(r.w, r.replacer.Replace(string(b))); err != nil {
		return 0, err
	}
	return len(b), nil
}
