package cli

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast/cluster/backup"
	"holdfast/cmd/holdfast/node"
	"holdfast/stock"
)

func (a *app) clusterLostCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "lost FILE", Short: "List the orders and changes that a promotion has lost, offline", Args: exactly("FILE"),
		Example: "  holdfast cluster lost point.tar --from old-n1 --from old-n2 -o json",
		Long: `Compare the data directories of the old site's stopped nodes with FILE, the archive of a promotion
or restore. Print the orders, refunds, SKUs and variants that differ, as the old site has them.
PROMOTED is what the new cluster started with. It is id_reused if the new cluster has a
different order under that ID. The command changes nothing.

The list also has lost erasures, creations, deletions, freezes, counts, draws, settings, limits and
promotions. A complete list has everything of these kinds that was acknowledged, and may have
requests that were in flight. It needs a majority of each shard's voters. The exit code is 4 if the
list may be incomplete or FILE is damaged, and 1 if a directory belongs to another cluster.`,
	}
	from := cmd.Flags().StringSlice("from", nil, "data directory of a stopped node of the old site; repeatable (required)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case args[0] == "":
			return usagef("FILE is empty")
		case len(*from) == 0 || slices.Contains(*from, ""):
			return usagef("--from is missing or empty")
		}
		f, err := os.Open(args[0])
		if err != nil {
			return err
		}
		defer f.Close()
		loss, err := node.Lost(cmd.Context(), f, *from)
		if errors.Is(err, backup.ErrOtherCluster) {
			return fmt.Errorf("%w. Give the directories of the old site, and the archive of its promotion", err)
		} else if err != nil {
			return archiveError(err)
		}
		return a.printLost(loss)
	}
	return cmd
}

// notCompared is the replicated state that cluster lost leaves out.
var notCompared = []string{"fenced keys", "queue positions", "shadow SKUs", "nodes"}

func (a *app) printLost(loss *backup.Loss) error {
	orders, orderTable := describeLostOrders(loss.Orders)
	refunds, refundTable := describeLostRefunds(loss.Refunds)
	skus, skuTable := describeLostSKUs(loss.SKUs)
	changes, changeTable := describeLostChanges(loss.Changes)
	erasureTable := newTable("ERASED USER")
	for _, user := range loss.Erasures {
		erasureTable.add(user)
	}
	err := a.print(jsonObject{
		"complete": len(loss.Gaps) == 0, "problems": append([]string{}, loss.Gaps...),
		"orders": orders, "refunds": refunds, "skus": skus, "changes": changes,
		"erasures": append([]string{}, loss.Erasures...), "not_compared": notCompared,
	}, withRows(orderTable, refundTable, skuTable, changeTable, erasureTable)...)
	if err != nil {
		return err
	}
	a.note("Not compared: %s.", strings.Join(notCompared, ", "))
	if len(loss.Gaps) > 0 {
		return exitWith(ExitCorrupt, fmt.Errorf("the list may lack acknowledged orders and changes:\n%s", strings.Join(loss.Gaps, "\n")))
	}
	a.note("The list is complete. Orders: %d, refunds: %d, SKUs: %d, changes: %d, erasures: %d.",
		len(orders), len(refunds), len(skus), len(changes), len(loss.Erasures))
	return nil
}

func describeLostOrders(orders []backup.LostOrder) ([]jsonObject, table) {
	list := []jsonObject{}
	t := newTable("ORDER", "LINES", "RETURNED", "USER", "STATE", "PROMOTED", "KEY", "CLIENT REF", "PAYMENT")
	for _, o := range orders {
		var lines []jsonObject
		var cells []string
		var returned int64
		for _, p := range o.Lines() {
			lines = append(lines, describeLostLine(p))
			cells = append(cells, fmt.Sprintf("%s=%d", p.SKU, p.Qty)+lineName("", p.Variant, p.Ref))
			returned += p.Returned
		}
		promoted := ""
		if o.Promoted != 0 {
			promoted = o.Promoted.String()
		}
		list = append(list, jsonObject{
			"id": o.ID.String(), "user": o.User, "state": o.State.String(), "key": o.Key,
			"client_ref": o.ClientRef, "payment_id": o.PaymentID, "promoted_state": promoted,
			"id_reused": o.Reused, "lines": lines, "owner": o.Caller,
		})
		setAmount(list[len(list)-1], "paid_amount", o.PaidAmount)
		if len(lines) == 1 { // as in the API
			maps.Copy(list[len(list)-1], lines[0])
		}
		if o.Entry != nil {
			list[len(list)-1]["score"] = o.Entry.Score
			list[len(list)-1]["wave"] = o.Entry.Wave
		}
		if o.ExpiresAt != 0 {
			list[len(list)-1]["expires_at"] = apiTime(o.ExpiresAt.Std())
		}
		if o.Reused {
			promoted = "id_reused"
		}
		t.add(o.ID, strings.Join(cells, ","), returned, o.User, o.State, promoted, o.Key, o.ClientRef, o.PaymentID)
	}
	return list, t
}

func describeLostLine(p stock.Line) jsonObject {
	line := jsonObject{"sku": p.SKU, "qty": p.Qty, "returned_qty": p.Returned, "kind": p.Kind.String()}
	if p.Variant != "" {
		line["variant"] = p.Variant
	}
	if p.Ref != "" {
		line["ref"] = p.Ref
	}
	setAmount(line, "amount", p.Amount)
	setAmount(line, "unit_price", p.UnitPrice)
	if p.UnitPrice.Present() {
		line["discounts"] = append([]stock.Discount{}, p.Discounts.List()...)
	}
	return line
}

func setAmount(object jsonObject, name string, amount stock.Amount) {
	if amount.Present() {
		object[name] = amount.Value()
	}
}

func describeLostRefunds(refunds []backup.LostRefund) ([]jsonObject, table) {
	list := []jsonObject{}
	t := newTable("REFUND OF ORDER", "PAYMENT", "REASON", "STATE", "PROMOTED")
	for _, f := range refunds {
		state := "due"
		promoted := ""
		if f.RefundedAt != 0 {
			state = "refunded"
		}
		if f.StillDue {
			promoted = "due"
		}
		t.add(f.Order, f.PaymentID, f.Reason, state, promoted)
		list = append(list, jsonObject{
			"order": f.Order.String(), "payment_id": f.PaymentID, "owner": f.Owner, "reason": f.Reason.String(),
			"state": state, "promoted_state": promoted,
		})
		setAmount(list[len(list)-1], "amount", f.Amount)
	}
	return list, t
}

func describeLostSKUs(skus []backup.LostSKU) ([]jsonObject, table) {
	list := []jsonObject{}
	t := newTable("SKU", "STOCK", "HELD", "SOLD", "PROMOTED STOCK", "PROMOTED HELD", "PROMOTED SOLD")
	describe := func(c *backup.Counters) (jsonObject, []any) {
		if c == nil {
			return nil, []any{"", "", ""}
		}
		return jsonObject{"stock": c.Stock, "held": c.Held, "sold": c.Sold}, []any{c.Stock, c.Held, c.Sold}
	}
	add := func(name string, old, kept *backup.Counters) jsonObject {
		item, oldCells := describe(old)
		promoted, promotedCells := describe(kept)
		if old == nil {
			item, _ = describe(new(backup.Counters))
		}
		item["deleted"] = old == nil
		item["promoted"] = promoted
		t.add(slices.Concat([]any{name}, oldCells, promotedCells)...)
		return item
	}
	for _, s := range skus {
		item := add(s.Name, s.Old, s.Promoted)
		item["sku"] = s.Name
		var variants []jsonObject
		for _, v := range s.Variants {
			variant := add(lineName(s.Name, v.Name, ""), v.Old, v.Promoted)
			variant["variant"] = v.Name
			variant["group"] = v.Group
			variants = append(variants, variant)
		}
		if variants != nil {
			item["variants"] = variants
		}
		list = append(list, item)
	}
	return list, t
}

func describeLostChanges(changes []backup.LostChange) ([]jsonObject, table) {
	const widest = 80
	list := []jsonObject{}
	t := newTable("CHANGE", "SKU", "OLD SITE", "PROMOTED")
	cell := func(value string) string {
		if len(value) > widest {
			return "(see -o json)"
		}
		return value
	}
	for _, c := range changes {
		list = append(list, jsonObject{"field": c.Field, "sku": c.SKU, "old": c.Old, "promoted": c.Promoted})
		t.add(c.Field, c.SKU, cell(c.Old), cell(c.Promoted))
	}
	return list, t
}
