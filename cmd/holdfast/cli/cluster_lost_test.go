package cli

import (
	"testing"

	"holdfast/cluster/backup"
	"holdfast/stock"
)

func TestLostEntryHasWhatItsRepetitionNeeds(t *testing.T) {
	entry := stock.Order{SKU: "tea", Qty: 1, Caller: "shop", Entry: &stock.Entry{Score: 7, Wave: "members"}}
	list, _ := describeLostOrders([]backup.LostOrder{{Order: entry}})
	if got := list[0]; got["owner"] != "shop" || got["score"] != int32(7) || got["wave"] != "members" {
		t.Errorf("got %v", got)
	}
}
