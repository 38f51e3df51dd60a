package backupfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

const (
	legacyTableStore = "replica.core"
	tableStore       = "replica"
)

// scanLegacy reads the chunks that follow the header of a legacy file. It detects truncation and
// invalid syntax, but not a missing chunk or a changed value.
func scanLegacy(header []byte, decoder *json.Decoder, onChunk func(Chunk) error) error {
	var first struct {
		HasChunks bool `json:"pieces"`
	}
	if err := json.Unmarshal(header, &first); err != nil {
		return notBackup(err)
	}
	chunks := 0
	for more := first.HasChunks; more; chunks++ {
		var record struct {
			Chunk
			Next string `json:"next"` // empty in the last chunk
		}
		if err := decoder.Decode(&record); err != nil {
			return damaged("chunk %d: %v", chunks+1, err)
		}
		chunk, err := convertLegacy(record.Chunk)
		if err != nil {
			return err
		}
		if err := onChunk(chunk); err != nil {
			return err
		}
		more = record.Next != ""
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return damaged("it continues after its last chunk")
	}
	return nil
}

func convertLegacy(chunk Chunk) (Chunk, error) {
	if chunk.Store != legacyTableStore {
		return Chunk{}, fmt.Errorf("%w: it has data of the store %q, such as a replica.Log archive, "+
			"and only legacy tables are supported: copy that data through your application",
			ErrUnsupported, chunk.Store)
	}
	var page struct {
		Keys []struct {
			Table string `json:"table"`
			Key   string `json:"key"`
			Bytes []byte `json:"bytes"` // replaces a key that is not UTF-8
			Value []byte `json:"value"` // decoded only to check its syntax
			Maps  []byte `json:"maps"`
		} `json:"keys"`
	}
	if err := json.Unmarshal(chunk.Data, &page); err != nil {
		return Chunk{}, damaged("a table chunk is invalid: %v", err)
	}
	for _, key := range page.Keys {
		if len(key.Maps) > 0 {
			return Chunk{}, fmt.Errorf("%w: the key %.100q of the table %q has a replica.Map: "+
				"move its elements to ordinary values with the old build, and make a new backup",
				ErrUnsupported, key.Key+string(key.Bytes), key.Table)
		}
	}
	data, err := json.Marshal(map[string]json.RawMessage{"legacy": chunk.Data})
	return Chunk{Store: tableStore, Data: data}, err
}
