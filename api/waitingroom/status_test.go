package waitingroom

import (
	"fmt"
	"testing"

	"holdfast/stock"
)

// Draws are uniform, and independent of the order of arrival.
func TestQueueDrawsAreUniform(t *testing.T) {
	const users, cells = 64_000, 8
	var counts [cells][cells]float64 // by arrival and draw
	for i := range users {
		counts[i*cells/users][Draw([]byte("key"), "tea", 7, 0, fmt.Sprint("user-", i))>>61]++
	}
	chiSquare, expected := 0.0, float64(users)/cells/cells
	for _, row := range counts {
		for _, n := range row {
			chiSquare += (n - expected) * (n - expected) / expected
		}
	}
	if chiSquare > 95 { // the 99.9th percentile for 56 degrees of freedom
		t.Errorf("chi-square %.0f: %v", chiSquare, counts)
	}
	key := []byte("key")
	distinct := map[uint64]bool{}
	for _, draw := range []uint64{
		Draw(key, "tea", 7, 0, "ann"), Draw(key[1:], "tea", 7, 0, "ann"), Draw(key, "cup", 7, 0, "ann"),
		Draw(key, "tea", 8, 0, "ann"), Draw(key, "tea", 7, 1, "ann"), Draw(key, "tea", 7, 0, "bob"),
	} {
		distinct[draw] = true
	}
	if len(distinct) != 6 {
		t.Error("an input has no part in the draw")
	}
}

func TestQueueStatus(t *testing.T) {
	const quarter = 1 << 62
	state := stock.QueueState{
		Queue:   stock.Queue{ID: 1, Open: 1, Serving: stock.QueuePosition{Cohort: 0, Draw: quarter}, Sizes: []int64{4000, 400}},
		OpensAt: 10_000, ClosesAt: 90_000, Units: 1, Likely: 2000, PollRate: 1000, SoldOutPollMS: 2000,
	}
	at := func(cohort uint32, draw uint64) stock.QueuePosition {
		return stock.QueuePosition{Cohort: cohort, Draw: draw}
	}
	for name, c := range map[string]struct {
		p       stock.QueuePosition
		now     stock.Time
		joining bool
		units   int64
		want    TicketStatus
	}{
		"active":         {at(0, quarter-1), 10_000, false, 1, TicketStatus{TicketActive, 0, 1000}},
		"next in line":   {at(0, quarter), 10_000, false, 1, TicketStatus{TicketWaiting, 0, 1000}},
		"waiting":        {at(0, 3*quarter), 10_000, false, 1, TicketStatus{TicketWaiting, 2000, 40_000}},
		"joining":        {at(0, 3*quarter), 10_000, true, 1, TicketStatus{TicketWaiting, 2000, 2000}},
		"upcoming":       {at(0, 3*quarter), 4000, true, 1, TicketStatus{TicketUpcoming, 2000, 8500}},
		"early":          {at(0, 3*quarter), -50_000, true, 1, TicketStatus{TicketUpcoming, 2000, 40_000}},
		"very early":     {at(0, 3*quarter), -90_000, true, 1, TicketStatus{TicketUpcoming, 2000, 40_000}},
		"far off":        {at(0, 3*quarter), -1e9, true, 1, TicketStatus{TicketUpcoming, 2000, 40_000}},
		"unlikely":       {at(0, 3*quarter+quarter/2), 10_000, false, 1, TicketStatus{TicketUnlikely, 2500, 50_000}},
		"open, unlikely": {at(1, 0), 10_000, true, 1, TicketStatus{TicketUnlikely, -1, 60_000}},
		"sold out":       {at(0, 0), 10_000, false, 0, TicketStatus{TicketSoldOut, 0, 2000}},
		"sold out, next": {at(0, quarter), 10_000, false, 0, TicketStatus{TicketSoldOut, 0, 1000}},
		"ended":          {at(0, 0), 90_000, false, 0, TicketStatus{TicketEnded, 0, 600_000}},
	} {
		state.Units = c.units
		if got := StatusOf(&state, c.p, c.now, c.joining); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
	if got := StatusOf(&state, at(1, 0), 4000, true); got.State != TicketUpcoming || got.Ahead != -1 {
		t.Errorf("open cohort before the opening: %+v", got)
	}
}
