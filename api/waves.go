// This file reads and writes the setting waves in JSON.

package api

import (
	"cmp"
	"fmt"
	"math"

	"holdfast/stock"
)

// scanWaves reads the whole array even if a value is invalid, so that a batch can continue with its
// next item.
func (f *field) scanWaves(s *scanner) (stock.Waves, *problem) {
	var waves []stock.Wave
	var first *problem
	count := 0
	p := s.array(f.name, func() *problem {
		path := fmt.Sprintf("%s[%d]", f.name, count)
		count++
		wave, rejection, p := scanWave(s)
		if len(waves) <= stock.MaxWaves {
			waves = append(waves, wave)
		}
		first = cmp.Or(first, rejection.within(path))
		return p.within(path)
	})
	if p := cmp.Or(p, first, invalidIf(f.name, stock.CheckWaves(waves))); p != nil {
		return "", p
	}
	return stock.WavesOf(waves...), nil
}

// scanWave returns the first invalid value as rejection, and a structural error as p.
// stock.CheckWaves checks the name and the ranges.
func scanWave(s *scanner) (wave stock.Wave, rejection, p *problem) {
	const (
		name    = 0
		afterMS = 1
	)
	fields := []field{
		name:    {name: "name", dst: &wave.Name},
		afterMS: {name: "after_ms", dst: &wave.AfterMS, min: math.MinInt64, max: math.MaxInt64},
		{name: "opens_at", dst: &wave.OpensAt, nonzero: true},
		{name: "cap", dst: &wave.Cap, min: math.MinInt64, max: math.MaxInt64},
		{name: "incentive", dst: &wave.Incentive, min: math.MinInt64, max: math.MaxInt64},
	}
	seen, rejection, p := scanValues(s, fields)
	if p == nil && !seen.has(name) {
		p = fieldProblem(missingField, "name", "")
	}
	wave.Relative = seen.has(afterMS)
	return wave, rejection, p
}

func appendWave(b []byte, w *stock.Wave) []byte {
	b = appendString(append(b, `{"name":`...), w.Name)
	b = timeField(b, "opens_at", w.OpensAt)
	if w.Relative {
		b = intField(b, "after_ms", w.AfterMS)
	}
	b = intField(b, "cap", w.Cap)
	return append(intField(b, "incentive", w.Incentive), '}')
}
