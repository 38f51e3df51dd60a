// Package kubernetes tests deploy/kubernetes on a real control plane and kubelet, which lab.sh
// builds and starts on this machine. Pods are updated, killed, evicted, scaled and replaced while
// a client writes, and no acknowledged write may be lost. "make kubernetes" prepares the images and
// runs it.
package kubernetes

import (
	"context"
	_ "embed" // lab.sh
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

//go:embed lab.sh
var labScript string

// Command is the kubernetes subcommand. If the machine lacks a prerequisite, it only reports that.
var Command = command.Command{
	Name:    "kubernetes",
	Summary: "test deploy/kubernetes on a real control plane (needs root and Docker; use make kubernetes)",
	Setup: func(flags command.Flags) command.Run {
		keep := flags.Bool("keep", false, "leave Kubernetes running until Ctrl-C")
		isPause := flags.Bool("pause", false, "run as the sandbox process of a pod; lab.sh uses this")
		return func(ctx context.Context, env *command.Env) error {
			if *isPause {
				pause(ctx)
				return nil
			}
			if err := checkMachine(ctx); err != nil {
				env.Report.Note("Kubernetes was not tested: %v", err)
				return nil
			}
			return run(ctx, env, *keep)
		}
	},
}

func checkMachine(ctx context.Context) error {
	if os.Getuid() != 0 {
		return errors.New("only root can start containers")
	}
	for program := range strings.FieldsSeq("containerd ctr runc docker kubectl iptables ip openssl apt-get") {
		if _, err := exec.LookPath(program); err != nil {
			return err
		}
	}
	if out, err := exec.CommandContext(ctx, "docker", "version").CombinedOutput(); err != nil {
		return fmt.Errorf("the Docker daemon is unavailable: %.200s", out)
	}
	return nil
}

// lab is a running Kubernetes.
type lab struct {
	dir   string // bin/kubernetes in the checkout; absolute
	names resolver
}

// bash prepares a script that can run clusterkit and kubectl. It runs in the lab's directory.
func (l *lab) bash(ctx context.Context, script string, args ...string) *exec.Cmd {
	//#nosec G204 -- the scripts are constants
	cmd := exec.CommandContext(ctx, "bash", append([]string{"-c", script, "bash"}, args...)...)
	cmd.Dir = l.dir
	cmd.Env = append(os.Environ(), "K="+l.dir, "KUBECONFIG="+filepath.Join(l.dir, "pki", "kubeconfig"),
		"PATH="+filepath.Join(l.dir, "image")+":"+os.Getenv("PATH"))
	return cmd
}

// kubectl runs a command line and returns its output.
func (l *lab) kubectl(ctx context.Context, line string) (string, error) {
	out, err := l.bash(ctx, `kubectl "$@"`, strings.Fields(line)...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("kubectl %s: %w: %s", line, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// script runs subcommands of lab.sh.
func (l *lab) script(ctx context.Context, parts ...string) error {
	for _, part := range parts {
		cmd := l.bash(ctx, labScript, part)
		cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("lab.sh %s: %w: see the logs in %s", part, err, filepath.Join(l.dir, "logs"))
		}
	}
	return nil
}

func run(ctx context.Context, env *command.Env, keep bool) (err error) {
	root, err := cluster.Root()
	if err != nil {
		return err
	}
	l := &lab{dir: filepath.Join(root, "bin", "kubernetes")}
	if err := l.script(ctx, "build", "down"); err != nil { // an earlier run may have left processes
		return err
	}
	defer func() {
		if keep {
			env.Logf("running until Ctrl-C; try KUBECONFIG=%s/pki/kubeconfig kubectl get pods", l.dir)
			<-ctx.Done()
		}
		err = errors.Join(err, l.script(context.WithoutCancel(ctx), "down"))
	}()
	if err := l.script(ctx, "up"); err != nil {
		return err
	}
	if err := l.serveDNS(ctx); err != nil {
		return err
	}
	if err := l.prepare(ctx); err != nil {
		return err
	}
	return l.runSteps(ctx, env)
}

// createSecrets follows docs/kubernetes.md.
//
// #nosec G101 -- the script generates the secrets and contains none
const createSecrets = `set -e; cd "$K/pki"
clusterkit cert ca
clusterkit cert node --any
kubectl create secret generic kv-certificate \
	--from-file=ca.crt=certs/ca.pem --from-file=tls.crt=certs/node.pem --from-file=tls.key=certs/node-key.pem
kubectl create secret generic kv-keys \
	--from-literal=gossip-keys="$(clusterkit keys generate)" --from-literal=auth-token="$(clusterkit keys generate)"
`

const volumeManifest = `apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-%d}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: %s, type: Directory}}
---
`

// volumeCount covers five blue pods, one of them again with a new claim, and three green pods.
// Kubernetes does not reuse the volume of a deleted claim.
const volumeCount = 5 + 1 + 3

// overlay sets the image of the manifests in a directory of deploy.
const overlay = `resources: [../../../deploy/%s]
images: [{name: clusterkit-tableserver, newName: test.local/tableserver, newTag: "1"}]
`

// prepare creates the secrets and volumes that the manifests need, and the Kustomize overlays in the
// directories blue and green.
func (l *lab) prepare(ctx context.Context) error {
	if out, err := l.bash(ctx, createSecrets).CombinedOutput(); err != nil {
		return fmt.Errorf("create secrets: %w: %s", err, out)
	}
	var volumes []byte
	for i := range volumeCount {
		path := filepath.Join(l.dir, "volumes", fmt.Sprint(i))
		if err := errors.Join(os.MkdirAll(path, 0o700), os.Chown(path, 65532, 65532)); err != nil {
			return err
		}
		volumes = fmt.Appendf(volumes, volumeManifest, i, path)
	}
	return errors.Join(
		l.writeFile("volumes.yaml", volumes),
		l.writeFile("blue/kustomization.yaml", fmt.Appendf(nil, overlay, "kubernetes")),
		l.writeFile("green/kustomization.yaml", fmt.Appendf(nil, overlay, "kubernetes-green")),
	)
}

// writeFile writes a file below the lab's directory.
func (l *lab) writeFile(name string, content []byte) error {
	path := filepath.Join(l.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return os.WriteFile(path, content, 0o600)
}
