package config

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"runtime/debug"
	"strings"
)

const (
	// maxBuildBytes is the length of the longest tag of a container image.
	maxBuildBytes = 128
	// fingerprintBytes covers the headers of an executable and its Go build ID, which is a hash of all its contents.
	fingerprintBytes = 64 << 10
)

// nameBuild returns the default of Options.Build, given the program's build information, which may be nil. It appends
// the fingerprint unless a version or a revision identifies the sources.
func nameBuild(info *debug.BuildInfo, fingerprint string) string {
	info = cmp.Or(info, &debug.BuildInfo{})
	name, suffix := strings.TrimSuffix(info.Main.Version, "+dirty"), ""
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision" && name == "(devel)": // The module is in a subdirectory of its repository.
			name = fmt.Sprintf("%.12s", s.Value)
		case s.Key == "vcs.modified" && s.Value == "true":
			suffix = "+dirty" + fingerprint
		}
	}
	if name == "" || name == "(devel)" {
		return "devel" + fingerprint
	}
	return name + suffix
}

// fingerprint returns a suffix such as ".5f3a9c1e" that tells executables apart, or "" if this one is unreadable.
func fingerprint() string {
	path, _ := os.Executable() // Open fails too.
	file, err := os.Open(path) //#nosec G304 -- it is the running program
	if err != nil {
		return ""
	}
	defer file.Close()
	start, _ := io.ReadAll(io.LimitReader(file, fingerprintBytes)) // A part is better than nothing.
	return fmt.Sprintf(".%08x", crc32.ChecksumIEEE(start))
}
