package raftstore

import (
	"fmt"
	"os"
	"strings"
)

// leftFile marks the DataDir of a node that is out of its cluster for good.
const leftFile = "left"

// StayOut remembers, durably, that this node is out of its cluster, and why:
// whoever starts it again must be told, and not have it serve once more.
func (i *Identity) StayOut(why string) error {
	if err := i.change(func(f *identityForm) { f.Left = i.Run() }); err != nil {
		return err
	}
	path := i.path(leftFile)
	text := fmt.Sprintf("%s. To join again, remove the file %s, or wipe the whole DataDir to join as a new node\n",
		why, path)
	if err := writeDurably(path, []byte(text)); err != nil {
		return fmt.Errorf("raftstore: remember that the node has left: %w", err)
	}
	return nil
}

// Left says why this node stays out of its cluster, and how it joins again; "" if
// it does not.
func (i *Identity) Left() string {
	path := i.path(leftFile)
	b, err := os.ReadFile(path) //#nosec G304 -- the file lies in DataDir, which the operator names
	if os.IsNotExist(err) {
		return ""
	}
	if text := strings.TrimSpace(string(b)); text != "" {
		return text
	}
	return "there is a file " + path + ": remove it to join again"
}

// LeftSince reports whether this DataDir's node has left its cluster in that run or a
// later one: what it was told before is done.
func (i *Identity) LeftSince(run uint64) bool { return run <= i.form.Load().Left }
