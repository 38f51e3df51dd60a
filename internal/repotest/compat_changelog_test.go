package repotest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A breakage is something that worked in the last release, and does not work in this tree.
type breakage struct {
	names  []string // An upgrade step must have all of them. Only a JSON field has two: itself and its object.
	reason string
}

func broken(name, reason string) breakage { return breakage{[]string{name}, reason} }

// stepPlaceholder stands for the part of an upgrade step that only its author knows.
const stepPlaceholder = "WHAT TO WRITE OR DO INSTEAD"

// checkAnnounced returns an error unless one of the current version's steps names b.
func (b breakage) checkAnnounced(steps []upgradeStep, released, current string) error {
	subject := "`" + strings.Join(b.names, "` in `") + "`"
	minorOf := func(version string) string { return version[:strings.LastIndex(version, ".")+1] }
	if minorOf(released) == minorOf(current) {
		return fmt.Errorf("%s breaks users of %s: %s\nOnly a minor release may do that. "+
			"Undo the change, or raise Release in internal/version.", subject, released, b.reason)
	}
	for _, step := range steps {
		if !slices.ContainsFunc(b.names, func(name string) bool { return !slices.Contains(step, name) }) {
			return nil
		}
	}
	return fmt.Errorf("%s breaks users of %s: %s\nUndo the change, or add this to the list \"### Upgrading\" "+
		"of \"## %s\" in CHANGELOG.md:\n- %s: %s", subject, released, b.reason, current, subject, stepPlaceholder)
}

// An upgradeStep has the names whose break an item of the changelog repairs. They are the code spans before its first
// colon. For example, "- `a` and `b`: call `c` instead." announces a and b, but not c.
type upgradeStep []string

var upgradeItem = regexp.MustCompile("^((?:[^`:]|`[^`]*`)*): (.*\\pL.*)")

// parseUpgradeSteps returns the steps in the list "Upgrading" of one version.
func parseUpgradeSteps(changelog, version string) (steps []upgradeStep) {
	list := markdownSection(markdownSection("\n"+changelog, "##", version), "###", "Upgrading")
	for _, item := range strings.Split(list, "\n- ")[1:] {
		item, _, _ = strings.Cut(item, "\n\n")
		match := upgradeItem.FindStringSubmatch(strings.Join(strings.Fields(item), " "))
		if match == nil || strings.Contains(item, stepPlaceholder) {
			continue
		}
		var step upgradeStep
		for _, span := range codeSpan.FindAllString(match[1], -1) {
			step = append(step, strings.Trim(span, "`"))
		}
		steps = append(steps, step)
	}
	return steps
}

// markdownSection returns the first section of a level whose heading starts with word, or "".
func markdownSection(text, level, word string) string {
	for _, section := range strings.Split(text, "\n"+level+" ")[1:] {
		if words := strings.Fields(section); len(words) > 0 && words[0] == word {
			return section
		}
	}
	return ""
}

func TestCompat_OnlyAnUpgradeStepAnnouncesABreak(t *testing.T) {
	t.Parallel()
	const upgrading = "## 0.2.0 - unreleased\n\n### Upgrading\n\n"
	name, field := broken("ring.New", "removed"), breakage{[]string{"ttl", "Entry"}, "removed"}
	for _, tc := range []struct {
		changelog string
		breakage  breakage
		want      bool
	}{
		{upgrading + "- `ring.New`: call `ring.Make`.", name, true},
		{upgrading + "- `ring.Old` and\n  `ring.New`:\n  call `ring.Make`.", name, true},
		{upgrading + "- `a: b`, `ring.New`: delete the call.", name, true},
		{upgrading + "- `ttl` in `Entry`: read `ttl_seconds`.", field, true},
		{upgrading + "- `ttl` in `Table`: drop it.\n- `key` in `Entry`: drop it.", field, false},
		{upgrading + "- `ring.NewRing`: call `ring.Make`.", name, false},
		{upgrading + "- `hashring.New`: call `ring.Make`.", name, false},
		{upgrading + "- `ring`: call `ring.Make`.", name, false},
		{upgrading + "- ring.New: call `ring.Make`.", name, false},
		{upgrading + "- `ring.Old`: call `ring.New`: it is faster.", name, false},
		{upgrading + "- `ring.New` is gone.", name, false},
		{upgrading + "- `ring.New`:\n\nOther text.", name, false},
		{upgrading + "- `ring.New`: " + stepPlaceholder, name, false},
		{upgrading + "`ring.New`: call `ring.Make`.", name, false},
		{upgrading + "### Changed\n\n- `ring.New`: call `ring.Make`.", name, false},
		{upgrading + "## 0.1.0\n\n### Upgrading\n\n- `ring.New`: call `ring.Make`.", name, false},
		{"## 0.2.0-rc1\n\n### Upgrading\n\n- `ring.New`: call `ring.Make`.", name, false},
	} {
		err := tc.breakage.checkAnnounced(parseUpgradeSteps(tc.changelog, "0.2.0"), "0.1.0", "0.2.0")
		if (err == nil) != tc.want {
			t.Errorf("changelog %q: got the error %v, want announced = %t", tc.changelog, err, tc.want)
		}
	}
}

func TestCompat_FailureSuggestsAStepThatPasses(t *testing.T) {
	t.Parallel()
	b := breakage{[]string{"ttl", "/nodes/{id}"}, "removed"}
	suggestion := strings.Replace(b.checkAnnounced(nil, "0.1.0", "0.2.0").Error(), stepPlaceholder, "omit it.", 1)
	steps := parseUpgradeSteps("## 0.2.0\n### Upgrading\n"+suggestion, "0.2.0")
	if err := b.checkAnnounced(steps, "0.1.0", "0.2.0"); err != nil {
		t.Errorf("the suggested step does not pass: %v", err)
	}
	if b.checkAnnounced(steps, "0.2.0", "0.2.1") == nil {
		t.Error("a patch release may have a break")
	}
}
