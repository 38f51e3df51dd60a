package monitoring

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const (
	backupsPage = "backups.md"
	// printedDeploy is the time of the bad deploy on that page.
	printedDeploy = "2027-01-04T14:00:00Z"
	damagedPrices = 106

	archiveAlert = `ALERTS{alertname="ClusterKitArchiveIsBehind", severity="critical", alertstate="firing"}`
)

// The test follows docs/backups.md on the hosts of docs/three-hosts.md. It changes only addresses, paths, the time of
// the deploy, and how long the alert waits.
func TestManual_BadDeployIsUndone(t *testing.T) {
	s := newPriceService(t)
	good := s.setPrices(damagedPrices, func(i int) int { return 450 + i })
	prom := s.watchArchiver()
	prom.awaitQuery(archiveAlert)
	archiver := s.startArchiver()
	prom.awaitQuery("absent(" + archiveAlert + ")")

	// The last good write of these rows is in no full backup.
	maps.Copy(good, s.setPrices(damagedPrices, func(i int) int { return 450 + 2*i }))
	s.deploy = s.awaitArchive()
	s.setPrices(damagedPrices, func(int) int { return 0 })
	s.operate("clusterkit table put prices item-7 999; clusterkit table put prices new 5")
	s.awaitArchive()

	s.playConsole(s.block("Revert a bad deploy", "console"))
	reverted := maps.Clone(good)
	reverted["item-7"], reverted["new"] = 999, 5
	s.wantPrices("the revert", reverted)
	if left := s.operate("jq -r .key left"); left != "item-7\n" {
		t.Errorf("the revert has left the keys %q, want only the corrected one", left)
	}

	s.operate("clusterkit table delete prices tea")
	s.operate(s.block("Bring back missing keys", "sh"))
	s.wantPrices("the copy", reverted)

	s.operate(s.block("Restore one table", "sh"))
	s.wantPrices("the restore of the table", good)

	s.operate(s.block("Take a plain backup", "sh"))
	s.wantPrices("the restore of a plain backup", good)

	s.operate("clusterkit table put prices last 1")
	good["last"] = 1
	s.awaitArchive()
	s.operate("touch -d '9 days ago' archive/old.changes")
	s.operate(s.block("Keep the archive safe", "sh"))
	s.operate("test ! -e archive/old.changes; test ! -e offsite/old.changes")

	prom.awaitQuery("absent(" + archiveAlert + ")")
	for _, node := range s.nodes {
		must(t, node.Kill())
	}
	prom.awaitQuery(archiveAlert + ` and on () up{job="archiver"} == 1`)
	must(t, archiver.Kill())
	prom.awaitQuery(archiveAlert + ` and on () up{job="archiver"} == 0`)

	s.startCluster()
	s.operate(s.withOwnPaths(s.find(backupsPage, "Restore a cluster", "`(clusterkit restore .*?)`")))
	s.wantPrices("the restore of the cluster", good)
}

// The real Prometheus above waits for seconds. promtool checks the printed durations.
func TestManual_ArchiveAlertHasItsThresholds(t *testing.T) {
	r := newReader(t, needPrograms(t, time.Minute, *prometheus))
	for name, text := range map[string]string{
		"archiver.yml": r.find(backupsPage, "Keep the archive safe", "(?s)```yaml\n(.*?)```"),
		"test.yml":     readFile(t, "testdata/archiver_test.yml"),
	} {
		must(t, os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o600))
	}
	r.run("promtool test rules test.yml")
}

// priceService is the service of getting started, whose table has the name "prices".
type priceService struct {
	*reader
	program string
	nodes   []*cluster.Process
	// exports is the line that gives the CLI the address and the secret.
	exports string
	// metricsAddr stands for that of the archiver, and deploy for printedDeploy.
	metricsAddr, deploy string
}

func newPriceService(t *testing.T) *priceService {
	const page = "three-hosts.md"
	s := &priceService{reader: newReader(t, needPrograms(t, 5*time.Minute, *prometheus))}
	s.metricsAddr = s.hosts[2] + ":" + s.balancerPort
	s.program = s.buildProgram(strings.NewReplacer(`"visits"`, `"prices"`))
	s.run(s.codeBlock(page, "1. Create the secret"))
	s.exports, _, _ = strings.Cut(s.codeBlock(page, "3. Check the cluster"), "\n")
	s.startCluster()
	return s
}

// startCluster starts three nodes with empty data directories.
func (s *priceService) startCluster() {
	s.nodes = s.startNodes(s.program, strings.Fields(s.codeBlock("three-hosts.md", "2. Start the nodes")))
	s.awaitOutput(s.exports+"\nclusterkit status", healthy)
}

// operate runs commands with the operator's credentials.
func (s *priceService) operate(commands string) string {
	s.t.Helper()
	return s.run(s.exports + "\n" + commands)
}

// block returns the only block of a section in a language.
func (s *priceService) block(heading, language string) string {
	s.t.Helper()
	return s.withOwnPaths(s.find(backupsPage, heading, "(?s)```"+language+"\n(.*?)\n```"))
}

func (s *priceService) withOwnPaths(commands string) string {
	offsite := filepath.Join(s.dir, "offsite")
	return strings.NewReplacer("/mnt/offsite", offsite, printedDeploy, s.deploy).Replace(commands)
}

// startArchiver runs the first command of the page.
func (s *priceService) startArchiver() *cluster.Process {
	_, command, _ := strings.Cut(readFile(s.t, "../../docs/"+backupsPage), "```sh\n")
	command, _, _ = strings.Cut(command, "\n")
	cli, err := cluster.Build(s.ctx, cluster.CLIProgram)
	must(s.t, err)
	script := fmt.Sprintf("cd %s\n%s\nexec %s", s.dir, s.exports,
		strings.NewReplacer("clusterkit", cli, "10.0.0.4:9464", s.metricsAddr).Replace(command))
	return s.start("the archiver", nil, "/bin/sh", "-c", script)
}

// watchArchiver starts Prometheus with the printed rule, which pages after seconds.
func (s *priceService) watchArchiver() *promServer {
	rule := strings.NewReplacer("< 60", "< 4", "for: 5m", "for: 1s").Replace(s.block("Keep the archive safe", "yaml"))
	dir := s.t.TempDir()
	must(s.t, os.WriteFile(filepath.Join(dir, "archiver.yml"), []byte(rule), 0o600))
	return startPrometheus(s.t, s.ctx, dir, fmt.Sprintf(`
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [archiver.yml]
scrape_configs: [{job_name: archiver, static_configs: [{targets: [%q]}]}]`, s.metricsAddr))
}

// awaitArchive waits until the archive surely has all writes so far, and returns a moment with them.
func (s *priceService) awaitArchive() string {
	s.t.Helper()
	moment := time.Now().Add(2 * time.Second).UTC()
	must(s.t, cluster.Poll(s.ctx, "the archive to reach the present", func() error {
		output, err := s.try("clusterkit verify-backup archive -o json")
		if err != nil {
			return err
		}
		var verified struct {
			Periods []struct{ From, To time.Time }
		}
		must(s.t, json.Unmarshal([]byte(output), &verified))
		if last := verified.Periods[len(verified.Periods)-1]; last.To.Before(moment) {
			return fmt.Errorf("it ends at %v", last.To)
		}
		return nil
	}))
	return moment.Format(time.RFC3339Nano)
}

// setPrices writes some rows, of which the first is "tea", and returns them.
func (s *priceService) setPrices(count int, priceOf func(i int) int) map[string]int {
	s.t.Helper()
	prices := map[string]int{"tea": priceOf(0)}
	for i := 1; i < count; i++ {
		prices["item-"+strconv.Itoa(i)] = priceOf(i)
	}
	var requests []string
	for key, price := range prices {
		requests = append(requests, fmt.Sprintf(`-fsS --cacert ca.pem --oauth2-bearer "$token" -X PUT --json %d `+
			`'https://%s:%s/tables/prices/keys?key=%s'`, price, s.hosts[0], s.nodePort, key))
	}
	s.operate("clusterkit keys show ca >ca.pem; token=$(clusterkit keys show token)\n" +
		"curl --fail-early " + strings.Join(requests, " --next "))
	return prices
}

func (s *priceService) wantPrices(after string, want map[string]int) {
	s.t.Helper()
	var got map[string]int
	scan := "clusterkit table scan prices --limit 1000 -o json | jq -s from_entries"
	must(s.t, json.Unmarshal([]byte(s.operate(scan)), &got))
	if !maps.Equal(got, want) {
		s.t.Fatalf("after %s, the prices are %v, want %v", after, got, want)
	}
}

// playConsole runs each command of a block, and compares what it prints. "…" stands for any text in a line. A command
// may exit with status 3, which reports the changes that a revert has left.
func (s *priceService) playConsole(block string) {
	s.t.Helper()
	for _, step := range strings.Split("\n"+block, "\n$ ")[1:] {
		command, printed, _ := strings.Cut(step, "\n")
		output := s.operate("{ " + command + "; } 2>&1 || [ $? = 3 ]")
		want := regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(printed), "…", ".*") + "\n?$")
		if !want.MatchString(output) {
			s.t.Fatalf("%s printed:\n%s\nThe manual has:\n%s", command, output, printed)
		}
	}
}
