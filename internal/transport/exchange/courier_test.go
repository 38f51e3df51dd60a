package exchange

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

func TestCourier_FramesNeverChange(t *testing.T) {
	golden.Constants(t, "testdata/v1-constants.golden", "courier.go", "kind", "stripes", "frameHeaderBytes")
	golden.Binary(t, "testdata/v1-frames.golden", appendHeader(nil, kindMessage, 3, 7), failedFrame[:])
}
