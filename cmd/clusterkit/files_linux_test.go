package main

import (
	"os"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/util/interrupt"
)

func TestCommands_WriteNoRawDataToATerminal(t *testing.T) {
	t.Parallel()
	terminal, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	mustSucceed(t, err)
	defer func() { mustSucceed(t, terminal.Close()) }()
	for _, args := range [][]string{{"backup"}, {"debug", "-"}, {"table", "get", "stock", "tea", "--raw"}} {
		var stderr strings.Builder
		code := run(t.Context(), args, interrupt.NewFile(t.Context(), terminal), &stderr)
		if code != exitFailed || !strings.Contains(stderr.String(), "standard output is a terminal") {
			t.Errorf("%q: got exit %d and %q, want a refusal of the terminal", args, code, &stderr)
		}
	}
}
