package backup

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
)

// commandLine returns the command that makes this restore, for a POSIX shell. moment is nil for a single backup. The
// command has no credentials. It names the cluster, because another shell may have the address of another one.
func (o RestoreOptions) commandLine(moment *archive.Moment) string {
	words := []string{"clusterkit", "restore", quote(o.Path)}
	if moment != nil {
		words = append(words, "--at", moment.Time.UTC().Format(time.RFC3339Nano))
	}
	add := func(flag, value string) {
		if strings.HasPrefix(value, "-") { // The parser would take it for a flag.
			words = append(words, flag+"="+quote(value))
		} else if value != "" {
			words = append(words, flag, quote(value))
		}
	}
	for _, table := range o.Tables {
		add("--table", table)
	}
	add("--as", o.As)
	if o.Overwrite {
		words = append(words, "--overwrite")
	}
	if o.Partial {
		words = append(words, "--partial")
	}
	if o.OlderStore {
		words = append(words, "--older-store")
	}
	add("--cluster-id", o.ClusterID)
	add("--addr", o.Addr)
	return strings.Join(words, " ")
}

// RepeatablePath returns the path by which a later command finds a backup or an archive, or "-" for a pipe.
func RepeatablePath(path string) string {
	info, statErr := os.Stat(path)
	absolute, err := filepath.Abs(path)
	if path == "-" || cmp.Or(statErr, err) != nil || (!info.IsDir() && !info.Mode().IsRegular()) {
		return "-"
	}
	return absolute
}

var plainWord = regexp.MustCompile(`^[\w/.:@+,-]+$`)

// quote returns text as one word of a POSIX shell.
func quote(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
