package backup

import (
	"os/exec"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
)

func TestCommandLine_KeepsEachNameOneWordOfTheShell(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("sh"); err != nil {
		t.Skip("this system has no POSIX shell")
	}
	options := RestoreOptions{
		Path: "/my backups/$HOME", Tables: []string{"it's", "a;b*", "-x"}, As: "`id`", Overwrite: true, Partial: true,
		OlderStore: true, ClusterID: "c", Addr: "[::1]:8080",
	}
	moment := &archive.Moment{Time: time.Date(2027, 1, 4, 14, 3, 0, 5, time.UTC)}

	got, err := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s|' `+options.commandLine(moment)).Output()

	const want = "clusterkit|restore|/my backups/$HOME|--at|2027-01-04T14:03:00.000000005Z|--table|it's|--table|a;b*|" +
		"--table=-x|--as|`id`|--overwrite|--partial|--older-store|--cluster-id|c|--addr|[::1]:8080|"
	if string(got) != want || err != nil {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}
