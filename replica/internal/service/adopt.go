package service

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Adoption
//
// A DataDir from before the catalog has keys, but no record of their tables or codecs. Its node therefore samples the
// store before it registers. The registration lists the tables that the program no longer declares, so that operators
// can see them. It also marks each declaration that cannot read most sampled values. The cluster refuses to record
// such a declaration, because it would then refuse the program that wrote the values.

// adoptedFile exists once the catalog has a codec for every table in the store. Later starts take no sample.
const adoptedFile = "adopted"

// storedTable is what the sample shows about one table.
type storedTable struct {
	values, unreadable int
	firstErr           error
}

// problem returns the value for fsm.TableDeclaration.Unreadable.
func (t storedTable) problem(codec string) string {
	if 2*t.unreadable <= t.values {
		return ""
	}
	return fmt.Sprintf("this program cannot read %d of %d sampled values with its type and the codec %q (%.200s)",
		t.unreadable, t.values, codec, t.firstErr)
}

func (s *Service) adoptedPath() string {
	return filepath.Join(server.Dir(s.serverConfig.Options.DataDir), adoptedFile)
}

// sampleStore sets s.stored and s.sampled, unless an earlier start has completed the adoption.
func (s *Service) sampleStore() {
	if _, err := os.Stat(s.adoptedPath()); err == nil || s.serverConfig.Options.Volatile {
		return
	}
	var sample *engine.Sample
	s.server.Inspect(func(e *engine.Engine) { sample = e.NewSample() })
	s.stored = make(map[string]storedTable)
	err := sample.Run(s.server.Storage(), func(name string, value []byte) {
		if isInternalTable(name) {
			return
		}
		table := s.stored[name]
		table.values++
		if declared := s.declared[name]; declared != nil {
			if err := declared.CheckValue(value); err != nil {
				table.unreadable++
				table.firstErr = cmp.Or(table.firstErr, err)
			}
		}
		s.stored[name] = table
	})
	s.sampled = err == nil
	if err != nil {
		s.logger.Warn("listing the stored tables failed; the next start tries again", "error", err)
	}
}

// completeAdoption creates adoptedFile if possible. t must have the registration of this process.
func (s *Service) completeAdoption(t *topology.Topology) {
	lacksCodec := func(table *topology.Table) bool { return table.Format.Codec == "" }
	if !s.sampled || slices.ContainsFunc(t.Tables, lacksCodec) {
		return
	}
	if err := fsutil.WriteDurably(s.adoptedPath(), nil); err != nil {
		s.logger.Warn("recording the adoption of the stored tables failed; the next start tries again", "error", err)
	}
}
