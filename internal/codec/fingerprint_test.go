package codec

import "testing"

type deeplyNested[Leaf any] struct {
	Items []struct {
		Variants []struct{ Prices []struct{ Leaf Leaf } }
	}
	Next *deeplyNested[Leaf]
}

func TestFingerprint_CoversFieldsBelowTheDepthOfTheSchema(t *testing.T) {
	type before struct{ Amount int }
	type renamed struct{ Amount int }
	type after struct{ Amount, Tax int }
	old := must(For[deeplyNested[before]](nil)).Fingerprint()
	if must(For[deeplyNested[renamed]](nil)).Fingerprint() != old {
		t.Error("the name of a Go type changes the fingerprint")
	}
	if must(For[deeplyNested[after]](nil)).Fingerprint() == old {
		t.Error("an added field keeps the fingerprint")
	}
}

// Two builds share the entries of a cache if, and only if, they store them in the same way.
func TestFingerprint_DependsOnStoredNamesAndNotOnGoNames(t *testing.T) {
	old := must(For[planAsPlan](nil)).Fingerprint()
	if must(For[tierAsPlan](nil)).Fingerprint() != old {
		t.Error("the Go name of a field changes the fingerprint")
	}
	if must(For[planAsTier](nil)).Fingerprint() == old {
		t.Error("another stored name keeps the fingerprint")
	}
}
