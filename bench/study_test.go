package bench

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
)

// scriptedSide records one value per round. NaN means a division by zero, and a negative value
// a failed audit.
func scriptedSide(name string, values ...float64) Side {
	return Side{name, func(ctx context.Context, rig *Rig) error {
		if values[rig.Round-1] < 0 {
			return fmt.Errorf("%w: an order is missing", ErrAudit)
		}
		rig.Set("x", values[rig.Round-1])
		return ctx.Err()
	}}
}

func scriptedPart(name string, of, to Side) Part {
	ratio := Figure{Name: "ratio", Of: Value{of.Name, "x"}, To: Value{to.Name, "x"}, Goal: 0.75}
	limit := ratio
	limit.AtMost = true
	return Part{Name: name, Sides: []Side{of, to}, Figures: []Figure{ratio, limit}}
}

func TestStudyAlternatesOrderAndPairsRounds(t *testing.T) {
	t.Parallel()
	var progress strings.Builder
	part := scriptedPart("p", scriptedSide("a", 50, math.NaN(), 180, 32), scriptedSide("b", 100, 70, 200, 40))
	s, err := RunStudy(t.Context(), &StudyConfig{Rounds: 4, Progress: NewProgress(&progress, 0)}, []Part{part})
	if err != nil {
		t.Fatal(err)
	}
	var order string
	for _, trial := range s.Parts[0].Trials {
		order += trial.Side
	}
	if order != "abbaabba" {
		t.Errorf("the sides ran in the order %s", order)
	}
	ratio, limit := s.Parts[0].Figures[0], s.Parts[0].Figures[1]
	if !slices.Equal(ratio.ByRound, []float64{0.5, 0.9, 0.8}) || !ratio.Met || limit.Met {
		t.Errorf("%+v\n%+v", ratio, limit)
	}
	for _, want := range []string{"0.8 (0.5 to 0.9)  >= 0.75, met", "<= 0.75, missed", "50 (32 to 180)"} {
		if !strings.Contains(s.Text(), want) {
			t.Errorf("no %q in\n%s", want, s.Text())
		}
	}
	if want := "p, round 3 of 4: b: x=200;"; !strings.Contains(progress.String(), want) {
		t.Errorf("no %q in\n%s", want, &progress)
	}
}

func TestFailedAuditEndsOnlyItsPart(t *testing.T) {
	t.Parallel()
	s, err := RunStudy(t.Context(), &StudyConfig{Rounds: 2}, []Part{
		scriptedPart("second-round", scriptedSide("a", 1, -1), scriptedSide("b", 2, 2)),
		scriptedPart("first-round", scriptedSide("a", -1), scriptedSide("b")),
		scriptedPart("passes", scriptedSide("a", 1, 1), scriptedSide("b", 1, 1)),
	})
	if !errors.Is(err, ErrAudit) {
		t.Fatalf("got %v, want a failed audit", err)
	}
	for i, rounds := range []int{1, 0, 2} {
		if p := s.Parts[i]; len(p.Figures[0].ByRound) != rounds || (p.Error == "") != (rounds == 2) {
			t.Errorf("%+v", p)
		}
	}
	if limit := s.Parts[1].Figures[1]; limit.Met {
		t.Errorf("a goal is met without a round: %+v", limit)
	}
}

func TestInterruptedStudyKeepsFinishedRounds(t *testing.T) {
	t.Parallel()
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	interrupting := Side{"b", func(ctx context.Context, rig *Rig) error {
		if rig.Round == 2 {
			interrupt()
		}
		return scriptedSide("b", 2, 2).Run(ctx, rig)
	}}
	part := scriptedPart("p", scriptedSide("a", 1, 1), interrupting)
	s, err := RunStudy(ctx, &StudyConfig{Rounds: 2}, []Part{part, part})
	if !errors.Is(err, context.Canceled) || len(s.Parts) != 1 || !slices.Equal(s.Parts[0].Figures[0].ByRound, []float64{0.5}) {
		t.Errorf("%+v, %v", s, err)
	}
}

func TestStudySelectsParts(t *testing.T) {
	t.Parallel()
	for choice, want := range map[string]string{
		"": "burst-a burst-b heap", "burst": "burst-a burst-b", "heap burst-b": "burst-b heap", "long": "long", "hea": "",
	} {
		cfg := StudyConfig{Rounds: 1, Parts: strings.Fields(choice)}
		parts, err := cfg.choose([]Part{{Name: "burst-a"}, {Name: "burst-b"}, {Name: "long", Optional: true}, {Name: "heap"}})
		var names []string
		for _, p := range parts {
			names = append(names, p.Name)
		}
		if strings.Join(names, " ") != want || errors.Is(err, ErrConfig) != (want == "") {
			t.Errorf("%q selects %v, %v", choice, names, err)
		}
	}
}
