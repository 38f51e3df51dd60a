package endpoints

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// backupChunk is one chunk of a backup.
type backupChunk struct {
	ckhttp.BackupHeader
	// Data is in the format of package tablebackup.
	Data json.RawMessage `json:"data,omitempty"`
	// Next is the cursor of the next chunk, or "" if this chunk is the last.
	Next string `json:"next,omitempty"`
}

// maxBackupChunkBytes limits the request body of the export and import endpoints.
const maxBackupChunkBytes = 8 << 20

// importTimeout replaces the server's WriteTimeout for an import, which can write to thousands of partitions.
const importTimeout = 5 * time.Minute

// exportBackup serves POST /backup/export. It uses POST because a cursor can contain a whole key,
// which may be too long for a URL. Each request counts as one chunk toward the client's byte limit.
func (s server) exportBackup(w http.ResponseWriter, r *http.Request) error {
	release, err := ckhttp.ReserveBytes(access.FromContext(r.Context()), maxBackupChunkBytes)
	if err != nil {
		return err
	}
	defer release()
	var in struct {
		From string `json:"from"`
	}
	if err := ckhttp.DecodeJSON(w, r, &in, maxBackupChunkBytes); err != nil {
		return err
	}
	if err := s.handler.CheckBackupSource(in.From); err != nil {
		return err
	}
	var chunk backupChunk
	if chunk.Data, chunk.Next, err = s.tables.Export(r.Context(), in.From); err != nil {
		return err
	}
	if chunk.BackupHeader, err = s.handler.BackupHeader(topology.TableStore); err != nil {
		return err
	}
	body, err := encodeChunk(chunk)
	if err != nil {
		return err
	}
	size := 0
	for _, piece := range body {
		size += len(piece)
	}
	if size > maxBackupChunkBytes {
		return fmt.Errorf("a chunk of store %q has %d bytes, and a restore accepts %d: export smaller chunks",
			chunk.Store, size, maxBackupChunkBytes)
	}
	w.Header().Set("Cache-Control", "no-store")
	ckhttp.WriteBody(w, http.StatusOK, "application/json", body...)
	return nil
}

// encodeChunk returns a line with the JSON form of a chunk, in pieces. It neither copies nor validates the data of the
// tables, because encoding/json has produced it. That would take longer than reading the keys.
func encodeChunk(chunk backupChunk) ([][]byte, error) {
	data := chunk.Data
	chunk.Data = nil
	envelope, err := json.Marshal(chunk)
	if len(data) == 0 {
		return [][]byte{envelope, []byte("\n")}, err
	}
	return [][]byte{bytes.TrimSuffix(envelope, []byte("}")), []byte(`,"data":`), data, []byte("}\n")}, err
}

// importBackup serves POST /backup, for a restore or a revert. Each request counts as one chunk toward the client's
// byte limit.
func (s server) importBackup(w http.ResponseWriter, r *http.Request) error {
	release, err := ckhttp.ReserveBytes(access.FromContext(r.Context()), maxBackupChunkBytes)
	if err != nil {
		return err
	}
	defer release()
	chunk, err := decodeImport(w, r)
	if err != nil {
		return err
	}
	if chunk.Store != topology.TableStore {
		return fmt.Errorf("%w: a chunk of the store %.130q: only %q can be restored",
			topology.ErrInvalid, chunk.Store, topology.TableStore)
	}
	// The error only means that the ResponseWriter has no deadline.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(importTimeout))
	if chunk.Revert == nil {
		return s.handler.WriteOperationResult(w, s.tables.Import(r.Context(), chunk.Data))
	}
	if chunk.Data != nil {
		return fmt.Errorf("%w: the request has both data and revert: send one of them", topology.ErrInvalid)
	}
	response, err := s.tables.Revert(r.Context(), chunk.Revert)
	if err != nil {
		return err
	}
	return ckhttp.WriteOK(w, map[string]json.RawMessage{"revert": response})
}

// importRequest is the body of POST /backup.
type importRequest struct {
	backupChunk
	// Revert is a tablebackup.RevertRequest, which takes the place of Data.
	Revert json.RawMessage `json:"revert"`
}

// decodeImport is ckhttp.DecodeJSON, except that it leaves the check of Data to the import if it can.
func decodeImport(w http.ResponseWriter, r *http.Request) (request importRequest, err error) {
	var body bytes.Buffer
	body.Grow(int(min(max(r.ContentLength, 0), maxBackupChunkBytes)) + bytes.MinRead)
	rest := ckhttp.LimitBody(w, r, maxBackupChunkBytes)
	_, err = body.ReadFrom(rest)
	envelope, data, isCut := tablebackup.CutData(body.Bytes())
	if isCut = isCut && err == nil && string(envelope) == `{"store":"`+topology.TableStore+`"}`; isCut {
		body = *bytes.NewBuffer(envelope)
	}
	r.Body = io.NopCloser(io.MultiReader(&body, rest)) // rest repeats its error.
	if err = ckhttp.DecodeJSON(w, r, &request, maxBackupChunkBytes); isCut {
		request.Data = data
	}
	return request, err
}
