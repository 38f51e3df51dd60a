package systemtest

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/workload"
)

// counterVariable makes the test binary run a node. Its value is a counterConfig.
const counterVariable = "SYSTEMTEST_COUNTER"

func TestMain(m *testing.M) {
	if text := os.Getenv(counterVariable); text != "" {
		if err := runCounter(text); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	m.Run()
}

// counterConfig describes a node whose route appends the body of each request to a file.
type counterConfig struct {
	ID, Host, Dir, Secret string
	Members               []string
	// Mounts is true if the node serves the route on its API's address, and so has no service "http".
	Mounts bool
}

// runCounter runs a node until the standard input ends. It prints a line when the node is ready.
func runCounter(text string) error {
	var c counterConfig
	if err := json.Unmarshal([]byte(text), &c); err != nil {
		return err
	}
	runs, err := os.OpenFile(filepath.Join(c.Dir, "runs"), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer runs.Close()
	options := clusterkit.Options{
		NodeID: c.ID, HTTPAddr: c.Host + ":18080", RaftAddr: c.Host + ":18081", GossipAddr: c.Host + ":18082",
		DataDir: filepath.Join(c.Dir, c.ID), InitialMembers: c.Members, Storage: noStorage,
		Logger:   slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
		Security: clusterkit.Security{Secret: c.Secret},
	}
	options.Failover.MinLease = 1500 * time.Millisecond // A busy machine must not cause a failover.
	node, err := clusterkit.NewClusterKit(options)
	if err != nil {
		return err
	}
	route := workload.Route(node, "count", queryKey, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		number, _ := io.ReadAll(r.Body)
		fmt.Fprintf(runs, "%s\n", number)
		fmt.Fprint(w, os.Getpid())
	}))
	server := &http.Server{Addr: c.Host + ":18083", Handler: route, ReadHeaderTimeout: time.Minute}
	if c.Mounts {
		node.Mount(route)
		server = nil
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	go func() {
		if node.WaitReady(ctx) == nil {
			fmt.Println("ready")
		}
	}()
	return node.Run(ctx, server)
}

// child is a process that stops gracefully when its standard input ends.
type child struct {
	pid    string
	output *bufio.Scanner
	stop   func() // It waits for the exit, and may be called again.
}

func startChild(t *testing.T, env []string, name string, args ...string) child {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	t.Cleanup(cancel)
	command := exec.CommandContext(ctx, name, args...)
	command.Env, command.Stderr = env, t.Output()
	output, outputWriter, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer outputWriter.Close()
	t.Cleanup(func() { _ = output.Close() })
	command.Stdout = outputWriter
	input, err := command.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	wait := sync.OnceValue(command.Wait)
	t.Cleanup(func() {
		cancel()
		_ = wait() // It was killed, unless stop has reported its result.
	})
	return child{pid: strconv.Itoa(command.Process.Pid), output: bufio.NewScanner(output), stop: func() {
		_ = input.Close()
		if err := wait(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}}
}

// showKeys returns what "clusterkit keys show" gives a client.
func showKeys(t *testing.T, secret string) (caFile, token string) {
	t.Helper()
	secrets, err := credential.ParseSecrets(secret)
	if err != nil {
		t.Fatal(err)
	}
	ca, err := authority.Export(secrets[0], nil)
	if err != nil {
		t.Fatal(err)
	}
	caFile = filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(caFile, ca, 0o600); err != nil {
		t.Fatal(err)
	}
	return caFile, secrets[0].Token()
}

// docs/client.py sends requests over TLS while each of three processes restarts, including its only seed.
func TestPythonClient_HasNoUnknownOutcomeInARollout(t *testing.T) {
	python, err := exec.LookPath("python3")
	if err != nil {
		t.Skip("python3 is not installed")
	}
	secret, dir := authority.NewSecret(), t.TempDir()
	// Each node has a loopback address of its own, so no other test takes its ports during a restart.
	network := fmt.Sprintf("127.%d.%d.", 1+rand.N(254), rand.N(256))
	host := func(i int) string { return network + strconv.Itoa(i+1) }
	nodes, members := make([]child, 3), make([]string, 3)
	for i := range members {
		members[i] = nodeID(i) + "=" + host(i) + ":18080"
	}
	start := func(i int) {
		config, _ := json.Marshal(counterConfig{
			ID: nodeID(i), Host: host(i), Dir: dir, Secret: secret, Members: members, Mounts: i == 1,
		})
		nodes[i] = startChild(t, []string{counterVariable + "=" + string(config)}, os.Args[0])
	}
	awaitReady := func(i int) {
		if !nodes[i].output.Scan() {
			t.Fatalf("%s has exited before it was ready", nodeID(i))
		}
	}
	for i := range nodes {
		start(i)
	}
	for i := range nodes {
		awaitReady(i)
	}

	ca, token := showKeys(t, secret)
	load := startChild(t, os.Environ(), python, "-B", "testdata/python_load.py", host(0)+":18080", ca, token)
	acknowledged, served := make(map[string]bool), make(map[string]bool)
	readResponse := func() bool {
		if !load.output.Scan() {
			return false
		}
		number, pid, _ := strings.Cut(load.output.Text(), " ")
		acknowledged[number], served[pid] = true, true
		return true
	}
	awaitService := func(i int) {
		for !served[nodes[i].pid] {
			if !readResponse() {
				t.Fatalf("the client has exited before %s has served it", nodeID(i))
			}
		}
	}
	for i := range nodes {
		awaitService(i)
	}
	for i := range nodes {
		nodes[i].stop()
		start(i)
		awaitReady(i)
		awaitService(i)
	}
	load.stop()
	for readResponse() {
	}

	runs, err := os.ReadFile(filepath.Join(dir, "runs"))
	if err != nil {
		t.Fatal(err)
	}
	// An acknowledged request has run, so equal counts mean that none has run twice.
	if got := len(strings.Fields(string(runs))); got != len(acknowledged) {
		t.Errorf("the handlers have run %d times for %d acknowledged requests", got, len(acknowledged))
	}
}
