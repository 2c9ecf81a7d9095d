package api

import (
	"math"
	"reflect"
	"regexp"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

var (
	refAllocationNames = []string{"allocation", "draw_at", "window_ms", "public_source", "waves"}
	refAllocations     = map[string]stock.Allocation{
		"first_come": stock.AllocationFirstCome, "raffle": stock.AllocationRaffle, "score": stock.AllocationScore,
	}
	refWaveName = regexp.MustCompile(`^[a-z0-9_-]{1,32}$`)
)

// option parses score, wave or waitlist. It stores a range error in bad.
func (r *refParser) option(o *orderBody, name string, bad **refError) (v *refError) {
	var options ledger.PlaceOptions
	if o.Options != nil {
		options = *o.Options
	}
	switch name {
	case "score":
		n, v := r.integer(name)
		if v != nil {
			return v
		}
		if !n.IsInt64() || n.Int64() < math.MinInt32 || n.Int64() > math.MaxInt32 {
			*bad = refInvalid(name)
		}
		options.Score = int32(n.Int64())
	case "wave":
		options.Wave, v = r.text(name)
		if !refWaveName.MatchString(options.Wave) {
			*bad = refInvalid(name)
		}
	default:
		options.Waitlist, v = r.boolean(name)
	}
	if !reflect.ValueOf(options).IsZero() {
		o.Options = &options
	}
	return v
}

// allocation parses one of refAllocationNames.
func (r *refParser) allocation(spec *stock.Spec, name string) (v *refError) {
	switch name {
	case "allocation":
		text, v := r.text(name)
		allocation, known := refAllocations[text]
		if v == nil && !known {
			v = refInvalid(name)
		}
		spec.Allocation = allocation
		return v
	case "draw_at":
		spec.DrawAt, v = r.timestamp(name)
	case "window_ms":
		spec.WindowMS, v = r.smallInt(name)
	case "public_source":
		spec.PublicSource, v = r.text(name)
	default:
		spec.Waves, v = r.waves()
	}
	return v
}

// waves reports an invalid value only after the whole array, so a structural error comes first.
func (r *refParser) waves() (stock.Waves, *refError) {
	if !r.take('[') {
		return "", r.typeError("waves")
	}
	var waves []stock.Wave
	var badValue, badList *refError
	for !r.take(']') {
		if waves != nil && !r.take(',') {
			return "", refMalformed()
		}
		w, bad, v := r.wave()
		if v != nil {
			return "", refInItem("waves", len(waves), v)
		}
		if bad != nil {
			badValue = first(badValue, refInItem("waves", len(waves), bad))
		}
		repeated := slices.ContainsFunc(waves, func(other stock.Wave) bool { return other.Name == w.Name })
		inRange := min(w.AfterMS, w.Cap, w.Incentive) >= 0 && w.AfterMS <= 315360000000 && w.Cap < 1<<53 && w.Incentive <= 1e15
		if repeated || !inRange || !refWaveName.MatchString(w.Name) || w.Relative == (w.OpensAt != 0) {
			badList = refInvalid("waves")
		}
		waves = append(waves, w)
	}
	if len(waves) == 0 || len(waves) > 8 {
		badList = refInvalid("waves")
	}
	return stock.WavesOf(waves...), first(badValue, badList)
}

func (r *refParser) wave() (w stock.Wave, bad, v *refError) {
	numbers := map[string]*int64{"after_ms": &w.AfterMS, "cap": &w.Cap, "incentive": &w.Incentive}
	seen, v := r.object([]string{"name", "opens_at", "after_ms", "cap", "incentive"}, func(name string) (v *refError) {
		switch {
		case name == "name":
			w.Name, v = r.text(name)
		case name == "opens_at" && r.space() != '"':
			v = r.typeError(name)
		case name == "opens_at":
			w.OpensAt, v = r.timestamp(name)
			if v != nil && v.code == "invalid_value" {
				bad, v = first(bad, v), nil
			}
		default:
			n, v := r.integer(name)
			if v != nil {
				return v
			}
			if !n.IsInt64() {
				bad = first(bad, refInvalid(name))
			}
			*numbers[name] = n.Int64()
		}
		return v
	})
	w.Relative = seen["after_ms"]
	return w, bad, first(v, refMissing(seen, "name"))
}

// refAllocation checks the relations of the settings from allocation to delete_after_ms.
func refAllocation(s *stock.Spec) *refError {
	ranked := s.Allocation != stock.AllocationFirstCome
	switch {
	case ranked && (s.Mode != stock.ModeHold || s.LimitPerUser == 0 || s.ClosesAt == 0 || (s.DrawAt == 0 && s.WindowMS == 0)):
		return refInvalid("allocation")
	case s.DrawAt != 0 && (!ranked || s.DrawAt <= s.OpensAt):
		return refInvalid("draw_at")
	case s.WindowMS != 0 && (!ranked || s.DrawAt != 0):
		return refInvalid("window_ms")
	case s.PublicSource != "" && !ranked:
		return refInvalid("public_source")
	case s.Waves != "" && s.Mode == stock.ModeOnPayment:
		return refInvalid("waves")
	case s.DeleteAfterMS != 0 && (s.DeleteAfterMS < 1000 || s.ClosesAt == 0):
		return refInvalid("delete_after_ms")
	}
	return nil
}
