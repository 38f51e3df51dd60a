// Command kubernetes tries deploy/kubernetes on a real control plane and kubelet, which
// lab.sh builds and starts on this machine: a cluster forms, every pod is replaced in
// turn, killed, evicted and deleted while somebody writes, and no write may be lost.
// `make kubernetes` runs it, as root. Where it cannot run it says so and does nothing.
package main

import (
	"context"
	_ "embed" // lab.sh
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

//go:embed lab.sh
var labScript string

var (
	dir       = flag.String("dir", "bin/kubernetes", "where Kubernetes is built, and keeps its data")
	manifests = flag.String("manifests", "deploy/kubernetes", "what is tried")
	keep      = flag.Bool("keep", false, "leave it running until interrupted")
)

func main() {
	if len(os.Args) == 2 && os.Args[1] == "pause" {
		pause()
		return
	}
	flag.Parse()
	if why := impossible(); why != "" {
		fmt.Println("not tested:", why)
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "kubernetes:", err)
		os.Exit(1)
	}
}

// impossible says what this machine lacks, "" for nothing.
func impossible() string {
	if os.Getuid() != 0 {
		return "only root can start containers"
	}
	for _, program := range strings.Fields("containerd ctr runc docker kubectl iptables ip openssl apt-get") {
		if _, err := exec.LookPath(program); err != nil {
			return program + " is not installed"
		}
	}
	if out, err := exec.Command("docker", "version").CombinedOutput(); err != nil {
		return fmt.Sprintf("no Docker Engine makes images here: %.200s", out)
	}
	return ""
}

// pause holds a pod's namespaces, as its first process, until it is told to end.
func pause() {
	c := make(chan os.Signal, 16)
	signal.Notify(c, syscall.SIGINT, syscall.SIGTERM, syscall.SIGCHLD)
	for s := range c {
		if s != syscall.SIGCHLD {
			return
		}
		for pid := 1; pid > 0; {
			pid, _ = syscall.Wait4(-1, nil, syscall.WNOHANG, nil) // no child: nothing to reap
		}
	}
}

// lab is a running Kubernetes.
type lab struct {
	dir   string // absolute
	names names
}

// bash runs a script, with clusterkit and kubectl as its operators have them.
func (l *lab) bash(ctx context.Context, script string, args ...string) *exec.Cmd {
	//#nosec G204 -- the scripts are this program's own
	cmd := exec.CommandContext(ctx, "bash", append([]string{"-c", script, "bash"}, args...)...)
	cmd.Env = append(os.Environ(), "K="+l.dir, "KUBECONFIG="+filepath.Join(l.dir, "pki", "kubeconfig"),
		"PATH="+filepath.Join(l.dir, "image")+":"+os.Getenv("PATH"))
	return cmd
}

// kubectl runs a command line, and returns what it prints.
func (l *lab) kubectl(ctx context.Context, line string) (string, error) {
	out, err := l.bash(ctx, `kubectl "$@"`, strings.Fields(line)...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("kubectl %s: %w: %s", line, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// script runs a part of lab.sh.
func (l *lab) script(ctx context.Context, part string) error {
	cmd := l.bash(ctx, labScript, part)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("lab.sh %s: %w: its logs are in %s", part, err, filepath.Join(l.dir, "logs"))
	}
	return nil
}

func run(ctx context.Context) (err error) {
	l := &lab{}
	if l.dir, err = filepath.Abs(*dir); err != nil {
		return err
	}
	for _, part := range []string{"build", "down"} { // an earlier run may have left something
		if err := l.script(ctx, part); err != nil {
			return err
		}
	}
	defer func() {
		if *keep {
			fmt.Printf("KUBECONFIG=%s/pki/kubeconfig kubectl get pods; an interrupt ends it\n", l.dir)
			<-ctx.Done()
		}
		err = errors.Join(err, l.script(context.WithoutCancel(ctx), "down"))
	}()
	if err := l.script(ctx, "up"); err != nil {
		return err
	}
	if err := l.serveNames(ctx); err != nil {
		return err
	}
	if err := l.prepare(ctx); err != nil {
		return err
	}
	return l.try(ctx)
}

// secrets are made as docs/kubernetes.md says.
//
// #nosec G101 -- it makes them, and has none
const secrets = `set -e; cd "$K/pki"
clusterkit cert ca
clusterkit cert node --any
kubectl create secret generic kv-certificate \
	--from-file=ca.crt=certs/ca.pem --from-file=tls.crt=certs/node.pem --from-file=tls.key=certs/node-key.pem
kubectl create secret generic kv-keys \
	--from-literal=gossip-keys="$(clusterkit keys generate)" --from-literal=auth-token="$(clusterkit keys generate)"
`

// prepare makes what the manifests want of a cluster, and those of the lab beside them.
func (l *lab) prepare(ctx context.Context) error {
	if out, err := l.bash(ctx, secrets).CombinedOutput(); err != nil {
		return fmt.Errorf("secrets: %w: %s", err, out)
	}
	at, err := filepath.Abs(*manifests)
	if err != nil {
		return err
	}
	base, err := filepath.Rel(l.dir, at)
	if err != nil {
		return err
	}
	var volumes strings.Builder
	for i := range 5 {
		path := filepath.Join(l.dir, "volumes", fmt.Sprint(i))
		if err := errors.Join(os.MkdirAll(path, 0o700), os.Chown(path, 65532, 65532)); err != nil {
			return err
		}
		fmt.Fprintf(&volumes, "apiVersion: v1\nkind: PersistentVolume\nmetadata: {name: volume-%d}\n"+
			"spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: %s, type: "+
			"Directory}}\n---\n", i, path)
	}
	overlay := "resources: [" + base + ", volumes.yaml]\n" +
		"images: [{name: clusterkit-server-side, newName: test.local/server-side, newTag: \"1\"}]\n"
	return errors.Join(os.WriteFile(filepath.Join(l.dir, "volumes.yaml"), []byte(volumes.String()), 0o600),
		os.WriteFile(filepath.Join(l.dir, "kustomization.yaml"), []byte(overlay), 0o600))
}

// wait calls ok until it is true.
func wait(ctx context.Context, what string, within time.Duration, ok func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for !ok() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("waited %v in vain for %s", within, what)
		}
	}
	return nil
}
