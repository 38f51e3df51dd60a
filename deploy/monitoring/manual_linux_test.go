package monitoring

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// The test follows the first section of docs/deployment.md, and then "Alerts" of docs/monitoring.md. It changes only
// addresses, paths and the scrape interval. Only Linux has the loopback addresses that stand for the three machines.
func TestManual_PrometheusScrapesTheDeployment(t *testing.T) {
	ctx := needPrograms(t, 2*time.Minute)
	r := newReader(t, ctx)
	deployment := r.codeBlocks("deployment.md", "# Deployment", 3)
	generate, variables, firstCommands := deployment[0], strings.Fields(deployment[1]), deployment[2]
	if len(variables) != 6 {
		t.Errorf("a node needs the variables %q, want 6", variables)
	}
	if strings.ContainsAny(generate, "\n;&|") {
		t.Errorf("the commands before the start are %q, want 1", generate)
	}
	r.run(generate)
	if files, err := os.ReadDir(r.dir); err != nil || len(files) != 1 {
		t.Errorf("a node needs the files %v (%v), want 1", files, err)
	}
	r.startNodes(variables)
	if output := r.run(firstCommands); !strings.Contains(output, `"checks"`) {
		t.Errorf("curl has not got the node's checks:\n%s", output)
	}

	monitoring := r.codeBlocks("monitoring.md", "## Alerts", 3)
	showAuthority, config := monitoring[0], monitoring[1]
	r.run(showAuthority)
	prom := startPrometheus(t, ctx, r.dir, config)
	for _, target := range prom.awaitScrapes(3) {
		if target.Health != "up" {
			t.Errorf("Prometheus cannot scrape %s: %s", target.ScrapeURL, target.LastError)
		}
	}
	if !t.Failed() {
		prom.awaitQuery("count(clusterkit_build_info) == 3")
	}
}

// reader follows the manual on one machine.
type reader struct {
	t   *testing.T
	ctx context.Context
	// dir is the working directory, and also stands for /etc/app.
	dir string
	// addrs stand for 10.0.0.1:8080 to 10.0.0.3:8080.
	addrs []string
}

func newReader(t *testing.T, ctx context.Context) *reader {
	r := &reader{t: t, ctx: ctx, dir: t.TempDir()}
	// A node derives its other ports from this one. They are not reserved, so the port also selects the addresses.
	port := reservePorts(t).Ports[cluster.HTTP]
	for machine := 1; machine <= 3; machine++ {
		r.addrs = append(r.addrs, fmt.Sprintf("127.%d.%d.%d:%d", port/256, port%256, machine, port))
	}
	return r
}

var codeBlock = regexp.MustCompile("(?s)```\\w+\n(.*?)\n```")

// codeBlocks returns the blocks of a section, of which there must be count, with the reader's addresses and directory.
func (r *reader) codeBlocks(page, heading string, count int) (blocks []string) {
	r.t.Helper()
	_, section, _ := strings.Cut(readFile(r.t, "../../docs/"+page), heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	section = strings.ReplaceAll(section, "/etc/app", r.dir)
	for i, addr := range r.addrs {
		section = strings.ReplaceAll(section, fmt.Sprintf("10.0.0.%d:8080", i+1), addr)
	}
	if strings.Contains(section, "10.0.0.") {
		r.t.Fatalf("%q of %s has an address that the test would not replace with a local one", heading, page)
	}
	for _, match := range codeBlock.FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, match[1])
	}
	if len(blocks) != count {
		r.t.Fatalf("%q of %s has %d code blocks, want %d", heading, page, len(blocks), count)
	}
	return blocks
}

// run runs commands that must all succeed, and returns their output.
func (r *reader) run(commands string) string {
	r.t.Helper()
	cli, err := cluster.Build(r.ctx, cluster.CLIProgram)
	must(r.t, err)
	cmd := exec.CommandContext(r.ctx, "bash", "-eo", "pipefail", "-c", commands)
	cmd.Dir = r.dir
	cmd.Env = []string{"PATH=" + filepath.Dir(cli) + ":" + os.Getenv("PATH")}
	output, err := cmd.CombinedOutput()
	if err != nil {
		r.t.Fatalf("%s\n%v:\n%s", commands, err, output)
	}
	return string(output)
}

// startNodes starts a node on each machine, with no variables but those of the first, and waits until all are ready.
func (r *reader) startNodes(variables []string) {
	r.t.Helper()
	for i, addr := range r.addrs {
		dir := r.t.TempDir()
		differences := strings.NewReplacer("NODE_ID=node-1", fmt.Sprint("NODE_ID=node-", i+1),
			"HTTP_ADDR="+r.addrs[0], "HTTP_ADDR="+addr, "/var/lib/app", filepath.Join(dir, "data"))
		p := &cluster.Process{Wrapper: []string{"env", "-i"}, Args: []string{*node}, Log: filepath.Join(dir, "log")}
		for _, variable := range variables {
			p.Wrapper = append(p.Wrapper, differences.Replace(variable))
		}
		must(r.t, p.Start())
		r.t.Cleanup(func() {
			must(r.t, p.Kill())
			if r.t.Failed() {
				r.t.Logf("the log of node-%d:\n%s", i+1, readFile(r.t, p.Log))
			}
		})
	}
	for _, addr := range r.addrs {
		must(r.t, cluster.Poll(r.ctx, addr+" to become ready", func() error {
			return getJSON(r.ctx, "http://"+addr+"/ready", new(any))
		}))
	}
}

// target is the state of a node's scrapes.
type target struct{ ScrapeURL, Health, LastError string }

// awaitScrapes waits until Prometheus has count targets, and has tried to scrape each.
func (prom *promServer) awaitScrapes(count int) (targets []target) {
	prom.t.Helper()
	must(prom.t, cluster.Poll(prom.ctx, "the first scrapes", func() error {
		var response struct {
			Data struct{ ActiveTargets []target }
		}
		if err := getJSON(prom.ctx, prom.url+"/api/v1/targets", &response); err != nil {
			return err
		}
		targets = response.Data.ActiveTargets
		if len(targets) != count || slices.ContainsFunc(targets, func(t target) bool { return t.Health == "unknown" }) {
			return fmt.Errorf("the targets are %v", targets)
		}
		return nil
	}))
	return targets
}

func getJSON(ctx context.Context, url string, response any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(response)
}
