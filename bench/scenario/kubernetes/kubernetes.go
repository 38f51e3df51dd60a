// Package kubernetes tests deploy/kubernetes on a real control plane and kubelet, which lab.sh
// builds and starts on this machine. Pods are upgraded, killed, evicted, scaled and replaced while
// a client writes. No acknowledged write may be lost, and no request may fail in a planned change.
// "make kubernetes" builds the pods' programs from examples/kubernetes, and runs it.
package kubernetes

import (
	"context"
	_ "embed" // the scripts
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

//go:embed lab.sh
var labScript string

//go:embed operator.sh
var operatorScript string

const testNames = "deployment, statefulset, scaling, uninstall or upgrade"

// Command is the kubernetes subcommand. If the machine lacks a prerequisite, it only reports that.
var Command = command.Command{
	Name:    "kubernetes",
	Summary: "test deploy/kubernetes on a real control plane (needs root and Docker; use make kubernetes)",
	Setup: func(flags command.Flags) command.Run {
		keep := flags.Bool("keep", false, "leave Kubernetes running until Ctrl-C")
		only := flags.String("only", "", "run one test: "+testNames+" (default: all)")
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
			kinds := slices.DeleteFunc([]kind{deployment, statefulSet, scaling, uninstall, upgrade}, func(k kind) bool {
				return *only != "" && k.name != *only
			})
			if len(kinds) == 0 {
				return fmt.Errorf("there is no test %q: use %s", *only, testNames)
			}
			return run(ctx, env, kinds, *keep)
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
	cmd := cluster.Command(ctx, "bash", append([]string{"-c", script, "bash"}, args...)...)
	cmd.Dir = l.dir
	cmd.Env = append(cmd.Env, "K="+l.dir, "KUBECONFIG="+filepath.Join(l.dir, "pki", "kubeconfig"),
		"PATH="+filepath.Join(l.dir, "bin")+":"+os.Getenv("PATH"))
	return cmd
}

// shell runs commands that may call the functions of operator.sh, and returns their output.
func (l *lab) shell(ctx context.Context, commands string) (string, error) {
	out, err := l.bash(ctx, operatorScript+commands).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", commands, err, out)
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

func run(ctx context.Context, env *command.Env, kinds []kind, keep bool) (err error) {
	root, err := cluster.Root()
	if err != nil {
		return err
	}
	l := &lab{dir: filepath.Join(root, "bin", "kubernetes")}
	if err := cluster.Export(ctx, cluster.LastRelease().Commit, filepath.Join(l.dir, "release")); err != nil {
		return err
	}
	if err := l.script(ctx, "build_release", "build", "down"); err != nil { // an earlier run may have left processes
		return err
	}
	defer func() {
		if keep {
			env.Logf("running until Ctrl-C; try KUBECONFIG=%s/pki/kubeconfig kubectl get pods", l.dir)
			<-ctx.Done()
		}
		err = errors.Join(err, l.script(context.WithoutCancel(ctx), "down"))
	}()
	if err := l.script(ctx, "up", "prepare"); err != nil {
		return err
	}
	if err := l.serveDNS(ctx); err != nil {
		return err
	}
	for _, k := range kinds {
		if err := l.runSteps(ctx, env, k); err != nil {
			return err
		}
	}
	return nil
}
