package protocol

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/codec"
)

func TestMaxValueBytes_MatchesCodec(t *testing.T) {
	if MaxValueBytes != codec.MaxJSONValueBytes {
		t.Errorf("tables store %d bytes, but the codec accepts %d", MaxValueBytes, codec.MaxJSONValueBytes)
	}
}
