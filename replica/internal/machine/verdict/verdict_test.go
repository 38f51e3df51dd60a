package verdict

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

const oldBuild, newBuild, thirdBuild = 11, 22, 33

// parse turns "7, 7, new pending 9" into the answers of the nodes a, b and c. A replica starts as a trusted one of
// the old build, and the words change it in their order.
func parse(text string) map[string]Answer {
	answers := make(map[string]Answer)
	for i, words := range strings.Split(text, ", ") {
		a := Answer{Node: string(rune('a' + i)), ChecksumVersion: 1, Checks: Checks{Build: oldBuild}}
		for word := range strings.FieldsSeq(words) {
			switch word {
			case "old", "new", "third":
				a.Checks = a.Under(map[string]uint64{"old": oldBuild, "new": newBuild, "third": thirdBuild}[word])
				a.Standing = Trusted
			case "pending", "uncompared", "baseline", "contradicted":
				a.Standing = Standing(word)
			case "differs":
				a.ChecksumDiffers = word
			case "unrepaired":
				a.NeedsRepair = word
			case "v2":
				a.ChecksumVersion = 2
			case "served1", "served2":
				a.ServedChecksumVersion = int(word[len(word)-1] - '0')
			case "copied":
				a.HasCopied = true
			case "stopped":
				a.HasStopped = true
			case "saved":
				a.HasSavedChecksum = true
			case "unsupported":
				a.Problem, a.ChecksumVersion = word, 0
			case "busy", "unreadable":
				a.Problem, a.IsUnreadable = word, word == "unreadable"
			default:
				a.Sum = uint64(word[0] - '0')
			}
		}
		answers[a.Node] = a
	}
	return answers
}

func TestDecide(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ answers, want string }{
		{"7, 7, 7", "ok, ok, ok"},
		{"7, 7, busy", "ok, ok, -"},
		{"7, busy, busy", "-, -, -"},
		{"7, 9, 7", "ok, contradicted, ok"},
		{"7, 8, 9", "differs, differs, differs"},
		{"7, 9", "differs, differs"},
		{"differs 7, differs 9, 7", "ok, contradicted, ok"},
		{"7, contradicted 9, contradicted 9", "-, contradicted, contradicted"},

		// A rollout.
		{"7, new contradicted 9, third pending 7", "-, contradicted, contradicted"},
		{"7, 7, new pending 7", "ok, ok, ok"},
		{"7, new pending 9", "-, contradicted"},
		{"7, new 9, new 9", "ok, contradicted, contradicted"},
		{"9, 7, new 7", "contradicted, ok, ok"},
		{"new 7, new pending 9", "-, contradicted"},
		{"7, new contradicted 9, new pending 7", "-, contradicted, contradicted"},
		{"differs 7, new uncompared differs 9", "differs, differs"},
		{"new pending 9, new pending 9", "-, -"},
		{"new uncompared 9, new pending 9", "-, -"},
		{"new uncompared 9, new uncompared 9", "uncompared, uncompared"},
		{"new uncompared 9, new uncompared 9, 7", "contradicted, contradicted, ok"},
		{"new uncompared 7, new third pending 9", "-, -"},
		{"third 7, new 9, new 9", "differs, differs, differs"},
		{"new 7, new 7, new old 9", "ok, ok, contradicted"},
		{"7, 7, new v2 uncompared 9", "ok, ok, -"},

		{"new uncompared 7, new third pending copied 9", "-, contradicted"},
		{"new uncompared 7, new third pending copied 7", "-, uncompared"},

		// A rollout during the trial of a new ChecksumVersion.
		{"new v2 baseline 7, new third v2 served2 pending 9", "-, contradicted"},
		{"new v2 baseline 7, new third v2 served2 pending 7", "-, baseline"},
		{"new v2 baseline 7, new third v2 baseline 9, new third v2 baseline 9", "baseline, contradicted, contradicted"},
		{"new v2 baseline 7, new v2 served1 pending 7", "-, -"},
		{"new v2 baseline 7, third v2 served1 pending 7", "-, baseline"},
		{"new v2 baseline 7, third v2 served1 pending 9", "-, contradicted"},
		{"new v2 baseline 7, new v2 7", "ok, ok"},
		{"new v2 baseline 9, new third v2 7", "contradicted, ok"},
		{"new v2 baseline 9, new third served2 pending 7", "-, -"},

		// A rollback.
		{"7, new contradicted 9, third pending copied 7", "-, contradicted, ok"},
		{"7, new contradicted 9, new contradicted old pending 7", "-, contradicted, ok"},
		{"7, new old pending 9", "-, copy a"},
		{"7, new contradicted third pending 9", "-, copy a"},
		{"7, new old pending copied 9", "-, contradicted"},
		{"7, new old new pending 9", "-, contradicted"},
		{"new uncompared 9, new uncompared 9, new old uncompared 7", "differs, differs, differs"},
		{"new old uncompared 7, new contradicted differs old pending 9", "-, copy a"},

		{"unreadable, unreadable, 7", "copy c, copy c, -"},
		{"unreadable, unreadable", "-, -"},
		{"unreadable, differs 7", "differs, -"},
	} {
		answers := parse(test.answers)
		verdicts := Decide(answers)
		var got []string
		for i := range len(answers) {
			switch v, exists := verdicts[string(rune('a'+i))]; {
			case !exists:
				got = append(got, "-")
			case v.NeedsCopy:
				got = append(got, "copy "+v.Right)
			case v.Difference != "" && v.Standing.Serves():
				got = append(got, "differs")
			default:
				got = append(got, cmp.Or(string(v.Standing), "ok"))
			}
		}
		if strings.Join(got, ", ") != test.want {
			t.Errorf("%s: got %q, want %s", test.answers, got, test.want)
		}
	}
}

func TestDecide_LeavesAReplicaThatServesAndHidesNoDifference(t *testing.T) {
	t.Parallel()
	words := strings.Fields("old new third pending uncompared baseline contradicted differs 7 8 9")
	replica := rapid.Map(rapid.SliceOfN(rapid.SampledFrom(words), 0, 5), func(w []string) string {
		return strings.Join(w, " ")
	})
	rapid.Check(t, func(t *rapid.T) {
		answers := parse(strings.Join(rapid.SliceOfN(replica, 1, 5).Draw(t, "replicas"), ", "))
		verdicts := Decide(answers)
		var served, serves bool
		unreported := make(map[uint64]bool)
		for node, a := range answers {
			served = served || a.Standing.Serves()
			if v, exists := verdicts[node]; exists {
				a.Standing, a.ChecksumDiffers = v.Standing, v.Difference
			}
			if serves = serves || a.Standing.Serves(); a.Standing.Serves() && !a.Differs() {
				unreported[a.Sum] = true
			}
		}
		if serves != served || len(unreported) > 1 {
			t.Fatalf("got %+v", verdicts)
		}
	})
}

func TestSurvey(t *testing.T) {
	t.Parallel()
	for peer, want := range map[string]Survey{
		"":                         {Reference: "b"},
		"new":                      {Reference: "b"},
		"new contradicted stopped": {HasBuildFailed: true},
		"new uncompared":           {},
		"new pending":              {},
		"new pending saved":        {AwaitsTest: true},
		"new contradicted":         {HasBuildFailed: true, HasBuildDiffered: true},
		"contradicted":             {},
		"differs":                  {},
		"stopped":                  {},
		"v2":                       {OtherChecksumVersion: 2},
		"busy":                     {LacksAnswer: true},
	} {
		answers := parse("new pending, " + peer)
		var got Survey
		if got.Add(answers["a"], answers["b"]); got != want {
			t.Errorf("%q: got %+v, want %+v", peer, got, want)
		}
	}
}

func TestSurvey_Trial(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]Standing{
		"new v2 served1 pending, busy": Baseline,
		"new served2 pending, busy":    Baseline,
		"new v2 pending, 7":            Baseline,
		"new v2 served2 pending, 7":    Uncompared,
		"new pending, new uncompared":  Uncompared,
	} {
		answers := parse(text)
		var survey Survey
		if survey.Add(answers["a"], answers["b"]); survey.Trial(answers["a"]) != want {
			t.Errorf("%q: got %s, want %s", text, survey.Trial(answers["a"]), want)
		}
	}
}

func TestFindings(t *testing.T) {
	t.Parallel()
	for answers, want := range map[string]string{
		"7, 7, 7":                  "[] true",
		"7, 9, 7":                  "[b diverged] true",
		"7, busy, 9":               "[a diverged b unchecked c diverged] true",
		"busy, 7, busy":            "[a unchecked c unchecked] true",
		"unsupported, 7, 7":        "[a unchecked] true",
		"7, v2 9, v2 9":            "[a unchecked] true",
		"unrepaired 7, 7":          "[a diverged] true",
		"unreadable, 7":            "[a damaged] true",
		"unsupported, unsupported": "[] false",
	} {
		findings, isSupported := Findings(parse(answers), "partition-0", "ledger")
		var got []string
		for _, finding := range findings {
			got = append(got, finding.Node+" "+string(finding.Kind))
		}
		if fmt.Sprint(got, isSupported) != want {
			t.Errorf("%s: got %v %v, want %s", answers, got, isSupported, want)
		}
	}
}
