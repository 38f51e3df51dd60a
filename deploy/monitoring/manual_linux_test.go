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
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// The test follows docs/three-hosts.md with the program of getting started, and "Get alerts" of docs/monitoring.md. It
// changes only addresses, paths and the scrape interval. Only Linux has the loopback addresses for the hosts.
func TestManual_ThreeHostsServeAndAreMonitored(t *testing.T) {
	const page = "three-hosts.md"
	r := newReader(t, needPrograms(t, 5*time.Minute, *haproxy, *prometheus))
	program := r.buildProgram(strings.NewReplacer())

	generate := r.codeBlock(page, "1. Create the secret")
	if strings.ContainsAny(generate, "\n;&|") {
		t.Errorf("the commands before the start are %q, want 1", generate)
	}
	r.run(generate)
	if files, err := os.ReadDir(r.dir); err != nil || len(files) != 1 {
		t.Errorf("a node needs the files %v (%v), want 1", files, err)
	}

	variables := strings.Fields(r.codeBlock(page, "2. Start the nodes"))
	if len(variables) != 6 {
		t.Errorf("a node needs the variables %q, want 6", variables)
	}
	withdraw := r.find(page, "4. Add a load balancer", "`(WITHDRAW=.*?)`")
	nodes := r.startNodes(program, append(variables, withdraw))

	check := r.codeBlock(page, "3. Check the cluster")
	exports, _, _ := strings.Cut(check, "\n")
	r.awaitOutput(exports+"\nclusterkit status", healthy)
	if output := r.run(check); !strings.HasSuffix(output, "\n1\n") {
		t.Errorf("curl has not counted the first visit:\n%s", output)
	}

	lb := startBalancer(r, r.codeBlock(page, "4. Add a load balancer"))
	lb.awaitAllUp()
	lb.visitPages("with three nodes")

	prom := startPrometheus(t, r.ctx, r.dir, r.codeBlock("monitoring.md", "Get alerts"))
	for _, target := range prom.awaitScrapes(len(nodes)) {
		if target.Health != "up" {
			t.Fatalf("Prometheus cannot scrape %s: %s", target.ScrapeURL, target.LastError)
		}
	}
	prom.awaitQuery("count(clusterkit_build_info) == 3")

	victim := nodes[2]
	must(t, victim.Kill())
	lb.visitPages("after a crash")
	command, printed, _ := strings.Cut(r.codeBlock(page, "5. Lose a node"), "\n")
	r.awaitOutput(exports+"\n"+strings.TrimPrefix(command, "$ "), withAnyFigures(printed))
	prom.awaitQuery(`job_kind_name_severity:clusterkit_problems:max{severity="degraded", kind="node_down"}`)

	restart := func() {
		must(t, victim.Start())
		r.awaitReady(r.hosts[2])
		r.awaitOutput(exports+"\nclusterkit status", healthy)
		lb.awaitAllUp()
		lb.visitPages("after a restart")
	}
	restart()

	must(t, victim.Signal(syscall.SIGTERM))
	for victim.Running() {
		lb.visitPages("during a graceful stop")
	}
	must(t, victim.ExitErr())
	lb.visitPages("after a graceful stop")
	restart()
	prom.awaitQuery("sum(up) == 3")
}

var healthy = regexp.MustCompile(`(?m)^health +healthy$`)

// withAnyFigures matches printed output, but with any times and counts. The names of nodes must be the same.
func withAnyFigures(printed string) *regexp.Regexp {
	figure := regexp.MustCompile(`(?m)(^| )\d\S*`)
	return regexp.MustCompile(figure.ReplaceAllString(regexp.QuoteMeta(printed), `$1\d\S*`))
}

// reader follows the manual on one machine.
type reader struct {
	t   *testing.T
	ctx context.Context
	// dir is the working directory, and also stands for /etc/app.
	dir string
	// hosts stand for 10.0.0.1 to 10.0.0.3.
	hosts []string
	// nodePort, appPort and balancerPort stand for 8080, 9080 and 8000.
	nodePort, appPort, balancerPort string
}

func newReader(t *testing.T, ctx context.Context) *reader {
	ports := reservePorts(t).Ports
	r := &reader{
		t: t, ctx: ctx, dir: t.TempDir(),
		nodePort: strconv.Itoa(ports[0]), appPort: strconv.Itoa(ports[1]), balancerPort: strconv.Itoa(ports[2]),
	}
	// A node derives its other ports from the first. They are not reserved, so that port also selects the addresses.
	for host := 1; host <= 3; host++ {
		r.hosts = append(r.hosts, fmt.Sprintf("127.%d.%d.%d", ports[0]/256, ports[0]%256, host))
	}
	return r
}

// find returns what a pattern captures in a section, with the reader's addresses and directory. It must match once.
func (r *reader) find(page, heading, pattern string) string {
	r.t.Helper()
	_, section, _ := strings.Cut(readFile(r.t, "../../docs/"+page), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	matches := regexp.MustCompile(pattern).FindAllStringSubmatch(section, -1)
	if len(matches) != 1 {
		r.t.Fatalf("%q of %s has %d matches of %q, want 1", heading, page, len(matches), pattern)
	}
	text := strings.NewReplacer(
		"/etc/app", r.dir, "10.0.0.1", r.hosts[0], "10.0.0.2", r.hosts[1], "10.0.0.3", r.hosts[2],
		"8080", r.nodePort, "9080", r.appPort, "8000", r.balancerPort,
	).Replace(matches[0][1])
	if strings.Contains(text, "10.0.0.") {
		r.t.Fatalf("%q of %s has an address that the test would not replace with a local one", heading, page)
	}
	return text
}

// codeBlock returns the only block of a section.
func (r *reader) codeBlock(page, heading string) string {
	r.t.Helper()
	return r.find(page, heading, "(?s)```\\w+\n(.*?)\n```")
}

// buildProgram compiles the program of getting started, with some changes. It does so in this module, whose packages
// Go has compiled already; internal/repotest follows that page in a new one.
func (r *reader) buildProgram(changes *strings.Replacer) (binary string) {
	r.t.Helper()
	binary = filepath.Join(r.t.TempDir(), "visits")
	source := changes.Replace(r.codeBlock("getting-started.md", "Write the service"))
	must(r.t, os.WriteFile(binary+".go", []byte(source), 0o600))
	build := exec.CommandContext(r.ctx, "go", "build", "-ldflags=-w", "-o", binary, binary+".go")
	if output, err := build.CombinedOutput(); err != nil {
		r.t.Fatalf("build the program of getting started: %v\n%s", err, output)
	}
	return binary
}

// try runs commands until one fails, and returns their standard output.
func (r *reader) try(commands string) (string, error) {
	r.t.Helper()
	cli, err := cluster.Build(r.ctx, cluster.CLIProgram)
	must(r.t, err)
	var stderr strings.Builder
	cmd := exec.CommandContext(r.ctx, "bash", "-eo", "pipefail", "-c", commands)
	cmd.Dir, cmd.Stderr = r.dir, &stderr
	cmd.Env = []string{"PATH=" + filepath.Dir(cli) + ":" + os.Getenv("PATH")}
	output, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s\n%w:\n%s%s", commands, err, output, &stderr)
	}
	return string(output), nil
}

// run runs commands that must all succeed, and returns their standard output.
func (r *reader) run(commands string) string {
	r.t.Helper()
	output, err := r.try(commands)
	must(r.t, err)
	return output
}

// awaitOutput repeats commands until they succeed with the wanted output.
func (r *reader) awaitOutput(commands string, want *regexp.Regexp) {
	r.t.Helper()
	must(r.t, cluster.Poll(r.ctx, "the output "+want.String(), func() error {
		output, err := r.try(commands)
		if err == nil && !want.MatchString(output) {
			return fmt.Errorf("%s\nprinted:\n%s", commands, output)
		}
		return err
	}))
}

// start runs a program until the test ends, with no variables but the given ones.
func (r *reader) start(name string, variables []string, args ...string) *cluster.Process {
	r.t.Helper()
	p := &cluster.Process{
		Wrapper: append([]string{"env", "-i"}, variables...), Args: args, Log: filepath.Join(r.t.TempDir(), "log"),
	}
	must(r.t, p.Start())
	r.t.Cleanup(func() {
		must(r.t, p.Kill())
		if r.t.Failed() {
			r.t.Logf("the log of %s:\n%s", name, p.Output())
		}
	})
	return p
}

// startNodes starts a node on each host, given the variables of the first, and waits until all are ready.
func (r *reader) startNodes(program string, variables []string) (nodes []*cluster.Process) {
	r.t.Helper()
	for i, host := range r.hosts {
		id := fmt.Sprint("node-", i+1)
		differences := strings.NewReplacer("NODE_ID=node-1", "NODE_ID="+id,
			"HTTP_ADDR="+r.hosts[0], "HTTP_ADDR="+host, "/var/lib/app", filepath.Join(r.t.TempDir(), "data"))
		own := []string{"APP_ADDR=" + host + ":" + r.appPort} // By default, the first node would listen on all hosts.
		for _, variable := range variables {
			own = append(own, differences.Replace(variable))
		}
		nodes = append(nodes, r.start(id, own, program))
	}
	for _, host := range r.hosts {
		r.awaitReady(host)
	}
	return nodes
}

func (r *reader) awaitReady(host string) {
	r.t.Helper()
	must(r.t, cluster.Poll(r.ctx, host+" to become ready", func() error {
		return getJSON(r.ctx, "http://"+host+":"+r.nodePort+"/ready", new(any))
	}))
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
