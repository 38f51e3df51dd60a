package switches

import (
	"strings"
	"testing"
)

func TestSwitch_Values(t *testing.T) {
	for _, s := range []Switch{"CLUSTERKIT_RAW_TCP", "CLUSTERKIT_GROUP_COMMIT"} {
		for _, c := range []struct {
			value     string
			on, valid bool
		}{
			{"", true, true},
			{"on", true, true},
			{"off", false, true},
			{"OFF", false, false},
			{"0", false, false},
		} {
			t.Run(string(s)+"="+c.value, func(t *testing.T) {
				t.Setenv(string(s), c.value)
				if got := s.On(); got != c.on {
					t.Errorf("On = %v, want %v", got, c.on)
				}
				err := Check()
				if (err == nil) != c.valid {
					t.Fatalf("Check = %v, want valid = %v", err, c.valid)
				}
				if err != nil && !strings.Contains(err.Error(), string(s)) {
					t.Errorf("the error %q does not name the variable", err)
				}
			})
		}
	}
}
