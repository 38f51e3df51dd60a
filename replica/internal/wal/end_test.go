package wal

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

func TestPosition_MatchesGoldenFile(t *testing.T) {
	s := segment{header: header{generation: 2}}
	golden.Binary(t, "testdata/v1-end.golden", s.position(3*sectorSize).encode())
}

func TestLog_RecordsItsEndWithoutClose(t *testing.T) {
	log, err := Open(filepath.Join(t.TempDir(), "wal"), testSize, nil, ignore)
	check(t, err)
	defer log.Close()
	deadline := time.Now().Add(time.Minute)
	for _, write := range []func([]byte) error{log.Append, log.Rotate, log.Append} {
		check(t, write([]byte("batch")))
		for !errors.Is(log.endFile.check(&log.current, log.end-sectorSize), ErrDamaged) {
			if time.Now().After(deadline) {
				t.Fatal("the end was not recorded")
			}
			time.Sleep(time.Millisecond)
		}
		check(t, log.endFile.check(&log.current, log.end))
	}
}

func TestLog_IgnoresAnUnusableEndFile(t *testing.T) {
	future := position(1 << 40).encode()
	for name, prepare := range map[string]func(path string) error{
		"empty":      func(path string) error { return os.WriteFile(path, nil, 0o600) },
		"torn":       func(path string) error { return os.WriteFile(path, append(future[:8], 0, 0, 0, 0), 0o600) },
		"unwritable": func(path string) error { return os.Mkdir(path, 0o700) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "wal")
			check(t, CreateSparse(dir, testSize))
			check(t, prepare(dir+".end"))
			log, err := Open(dir, testSize, nil, ignore)
			check(t, err)
			check(t, errors.Join(log.Append([]byte("batch")), log.Close()))
		})
	}
}
