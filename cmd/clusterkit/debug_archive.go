package main

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"sync"
	"time"
)

// debugArchive writes the output of debug. Only finish ends the gzip stream and adds the summary, so the archive of a
// command that was killed does not look complete.
type debugArchive struct {
	created time.Time

	mu   sync.Mutex // serializes addNode
	gzip *gzip.Writer
	tar  *tar.Writer
	err  error // of the first write that failed
}

// debugSummary is the file summary.json.
type debugSummary struct {
	Created time.Time `json:"created"`
	CLI     string    `json:"cli"`
	// Complete means that the archive has every file of every member.
	Complete bool `json:"complete"`
	// MembersKnown is false if no node had a topology, so that Nodes may lack some.
	MembersKnown bool               `json:"members_known"`
	Nodes        []debugNodeSummary `json:"nodes"`
}

type debugNodeSummary struct {
	ID      string            `json:"id"`
	Address string            `json:"address"`
	Missing map[string]string `json:"missing,omitempty"` // the reason for each file
}

func newDebugArchive(out io.Writer, now time.Time) *debugArchive {
	compressed := gzip.NewWriter(out)
	return &debugArchive{created: now.UTC().Truncate(time.Second), gzip: compressed, tar: tar.NewWriter(compressed)}
}

var unsafeInFileName = regexp.MustCompile(`[^A-Za-z0-9_-]`)

// addNode writes and releases the files of a node. index is its position in the summary. It keeps the directories
// distinct, also on a file system that ignores case.
func (a *debugArchive) addNode(index int, n *debugNode) {
	a.mu.Lock()
	defer a.mu.Unlock()
	dir := fmt.Sprintf("%d-%.64s/", index+1, unsafeInFileName.ReplaceAllString(n.id, "_"))
	for _, file := range slices.Sorted(maps.Keys(n.files)) {
		a.addFile(dir+file, n.files[file])
	}
	n.files = nil
}

func (a *debugArchive) addFile(name string, content []byte) {
	if a.err == nil {
		a.err = a.tar.WriteHeader(&tar.Header{
			Name: debugName(a.created) + "/" + name, Mode: 0o600, Size: int64(len(content)), ModTime: a.created,
		})
	}
	if a.err == nil {
		_, a.err = a.tar.Write(content)
	}
}

// debugName names an archive and its top directory. It has the time, so that two archives do not mix when unpacked.
func debugName(now time.Time) string {
	return "clusterkit-debug-" + now.UTC().Format("20060102-150405")
}

// finish adds the summary and ends the archive. It returns the first error of any write.
func (a *debugArchive) finish(nodes []*debugNode, membersKnown bool) error {
	summary := debugSummary{Created: a.created, CLI: versionLine, Complete: membersKnown, MembersKnown: membersKnown}
	for _, n := range nodes {
		missing := map[string]string{}
		for file, err := range n.missing {
			missing[file], summary.Complete = redactError(err), false
		}
		summary.Nodes = append(summary.Nodes, debugNodeSummary{n.id, n.client.Addr.Base.Host, missing})
	}
	content, err := formatJSON(summary)
	if err != nil {
		return err
	}
	if a.addFile("summary.json", content); a.err != nil {
		return a.err
	}
	return cmp.Or(a.tar.Close(), a.gzip.Close())
}
