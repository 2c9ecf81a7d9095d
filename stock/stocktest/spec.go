package stocktest

import "holdfast/stock"

// EverySetting returns a valid spec in which no setting has its default, except for the settings
// of ranks, waves and codes, which exclude others. It is the spec of a real SKU.
func EverySetting(name string) stock.Spec {
	const opens stock.Time = 4_070_908_800_000 // 2099-01-01
	return stock.Spec{
		SKU: name, Stock: 9, Mode: stock.ModeOnOrder, HoldTTLMS: 40, LimitPerUser: 7, MaxQty: 6,
		OpensAt: opens, ClosesAt: opens + 1500, Hot: true, MaxHoldMS: 700_000, LatePaymentMS: 30,
		Queue: true, ThinkMS: 2000, Captcha: true, MaxUnpaid: 3, Public: true, DeleteAfterMS: 60_000,
		AutoFreeze: stock.AutoFreeze{MinOrders: 200, MaxAbandonedPercent: 80, MaxUnitsPerMinute: 5000},
	}
}

// ExampleOf returns a valid spec in which the setting does not have its default. Tests that walk
// over stock.SKUSettings take their values from it.
func ExampleOf(s *stock.SKUSetting, name string) stock.Spec {
	spec := EverySetting(name)
	switch s.Name {
	case "allocation", "draw_at", "public_source":
		spec.Mode = stock.ModeHold
		spec.Queue = false
		spec.Allocation = stock.AllocationRaffle
		spec.DrawAt = spec.OpensAt + 1000
		spec.PublicSource = "drand round 5000000"
	case "codes":
		spec.Mode = stock.ModeHold
		spec.Queue = false
		spec.Stock = 0
		spec.Codes = true
	case "shadow_ttl_ms":
		spec.ShadowTTLMS = 90_000
	case "window_ms":
		spec.Mode = stock.ModeHold
		spec.Queue = false
		spec.Allocation = stock.AllocationScore
		spec.WindowMS = 3000
	case "waves":
		spec.Queue = false
		spec.Waves = stock.WavesOf(
			stock.Wave{Name: "near", OpensAt: spec.OpensAt},
			stock.Wave{Name: "far", Relative: true, AfterMS: 10_000, Cap: 5, Incentive: 100})
	}
	return spec
}

func setImmutable(spec *stock.Spec, p *stock.Patch) {
	set(&spec.Mode, p.Mode)
	set(&spec.Allocation, p.Allocation)
	set(&spec.DrawAt, p.DrawAt)
	set(&spec.WindowMS, p.WindowMS)
	set(&spec.PublicSource, p.PublicSource)
	set(&spec.Waves, p.Waves)
	set(&spec.ShadowTTLMS, p.ShadowTTLMS)
	set(&spec.Codes, p.Codes)
}

// differingImmutable names the settings that a patch would change although they are immutable.
func differingImmutable(was *stock.Spec, p *stock.Patch) []string {
	spec := *was
	setImmutable(&spec, p)
	return differing(
		field{"mode", spec.Mode == was.Mode},
		field{"allocation", spec.Allocation == was.Allocation},
		field{"draw_at", spec.DrawAt == was.DrawAt},
		field{"window_ms", spec.WindowMS == was.WindowMS},
		field{"public_source", spec.PublicSource == was.PublicSource},
		field{"waves", spec.Waves == was.Waves},
		field{"shadow_ttl_ms", shadowTTL(&spec) == shadowTTL(was)},
		field{"codes", spec.Codes == was.Codes})
}

// checkAllocation returns the refusal of a forbidden combination of settings, or zero.
func checkAllocation(spec *stock.Spec) stock.Outcome {
	const needsRanks = "requires the allocation raffle or score"
	switch ranked := spec.Allocation != stock.AllocationFirstCome; {
	case ranked && spec.Mode != stock.ModeHold:
		return invalidValue("allocation", "requires mode hold")
	case ranked && spec.LimitPerUser == 0:
		return invalidValue("allocation", "requires limit_per_user")
	case ranked && spec.ClosesAt == 0:
		return invalidValue("allocation", "requires closes_at")
	case ranked && spec.DrawAt == 0 && spec.WindowMS == 0:
		return invalidValue("allocation", "requires draw_at or window_ms")
	case !ranked && spec.DrawAt != 0:
		return invalidValue("draw_at", needsRanks)
	case spec.DrawAt != 0 && spec.DrawAt <= spec.OpensAt:
		return invalidValue("draw_at", "must be after opens_at")
	case !ranked && spec.WindowMS != 0:
		return invalidValue("window_ms", needsRanks)
	case spec.DrawAt != 0 && spec.WindowMS != 0:
		return invalidValue("window_ms", "is not allowed with draw_at; set only one of them")
	case !ranked && spec.PublicSource != "":
		return invalidValue("public_source", needsRanks)
	case spec.Waves != "" && spec.Mode == stock.ModeOnPayment:
		return invalidValue("waves", "is not allowed in mode on_payment")
	case spec.DeleteAfterMS != 0 && spec.ClosesAt == 0:
		return invalidValue("delete_after_ms", "requires closes_at")
	case spec.Codes && spec.Queue:
		return invalidValue("codes", "is not allowed with a queue, ranks or waves")
	}
	return stock.Outcome{}
}

// checkCreation has the rules that a later patch need not keep.
func checkCreation(spec *stock.Spec, seed stock.Hash, now stock.Time) stock.Outcome {
	switch {
	case spec.ShadowTTLMS != 0 && !isShadow(spec.SKU):
		return onlyForShadows()
	case spec.DrawAt > spec.ClosesAt:
		return invalidValue("draw_at", "must be at most closes_at")
	case spec.DrawAt != 0 && now-spec.DrawAt > 60_000:
		return invalidValue("draw_at", "has passed, so the SKU would sell without a draw; check its date and time zone")
	case spec.Allocation != stock.AllocationFirstCome && seed == stock.Hash{}:
		return invalidValue("allocation", "needs a seed from the node that has received the request")
	}
	return stock.Outcome{}
}

// patched adds the rules that protect entrants to the function patched.
func (s *sku) patched(now stock.Time, p *stock.Patch, retention int64) (stock.Spec, stock.Outcome) {
	spec, no := patched(s.row.Spec, p, retention)
	if s.row.Recovering && s.draw.state != stock.DrawCalledOff {
		now = s.recovery.since
	}
	switch {
	case !s.ranked() && s.row.Entries == 0:
	case spec.ClosesAt == 0:
		no = invalidValue("closes_at", "cannot be cleared on a SKU that is ranked or has entries")
	case spec.ClosesAt != s.row.ClosesAt && s.ended(now):
		no = invalidValue("closes_at", "has passed by the cluster's clock, and is final on a SKU that is ranked or has entries")
	case spec.Queue:
		no = invalidValue("queue", "cannot be turned on for a SKU that is ranked or has entries")
	}
	return spec, no
}
