// This file lists what operators have changed at the old site: SKUs, their settings, and the
// cluster's table. It walks over the tables of settings, so a new setting needs no code here.

package backup

import (
	"fmt"
	"reflect"
	"strings"

	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// LostChange is a value that differs between the old cluster and the new one.
type LostChange struct {
	// SKU is empty for the cluster's settings, limits and promotions.
	SKU string
	// Field is a name in the API. For the creation or deletion of a SKU, it is created_at or
	// deleted_at. The other values of a created SKU are compared with the defaults. A variant's
	// field is variants.NAME.FIELD.
	Field         string
	Old, Promoted string
}

func (l *Loss) compareValue(sku, field string, old, promoted any) {
	if old != promoted {
		l.Changes = append(l.Changes, LostChange{sku, field, valueText(old), valueText(promoted)})
	}
}

func valueText(value any) string {
	switch v := value.(type) {
	case stock.Time:
		return timeText(v)
	case stock.Hash:
		return fmt.Sprintf("%x", v[:])
	case stock.Waves:
		value = v.List()
	}
	return fmt.Sprintf("%+v", value)
}

func timeText(t stock.Time) string {
	if t == 0 {
		return ""
	}
	return t.Std().Format("2006-01-02T15:04:05.000Z")
}

func (l *Loss) compareTables(old, promoted *meta.Table) {
	l.compareFields("settings.", old.Settings, promoted.Settings)
	l.compareFields("limits.", old.Limits(), promoted.Limits())
	l.compareValue("", "promotions", old.Promotions.Document, promoted.Promotions.Document)
}

// compareFields compares two structs of one type, and uses the JSON names of their fields.
func (l *Loss) compareFields(prefix string, old, promoted any) {
	a := reflect.ValueOf(old)
	b := reflect.ValueOf(promoted)
	for i := range a.NumField() {
		name, _, _ := strings.Cut(a.Type().Field(i).Tag.Get("json"), ",")
		l.compareValue("", prefix+name, a.Field(i).Interface(), b.Field(i).Interface())
	}
}

// compareLedgers matches SKUs by number and name. The name alone may belong to a successor, and the
// number alone to a creation that the old site never committed.
func (l *Loss) compareLedgers(old []*ledger.Ledger, promoted *ledger.Book) {
	names := make(map[uint32]string)
	for _, target := range old {
		names[target.Number()] = target.Name()
	}
	promoted.EachReal(func(kept *ledger.Ledger) {
		if !kept.Deleted() && names[kept.Number()] != kept.Name() {
			l.compareValue(kept.Name(), "exists", false, true)
		}
	})
	for _, target := range old {
		switch kept := promoted.Ledger(target.Number()); {
		case kept != nil && kept.Name() == target.Name():
			l.compareViews(target.View(), kept.View())
			l.compareValue(target.Name(), "draw", drawOf(target), drawOf(kept))
			l.compareCounts(target, kept)
		case !evicted(promoted, target.View().Version):
			sku := target.View()
			l.compareValue(sku.SKU, "created_at", sku.CreatedAt, stock.Time(0))
			l.compareViews(sku, &stock.SKU{Spec: stock.DefaultSpec(sku.SKU), CountedAt: sku.CountedAt, Commitment: sku.Commitment})
			l.compareValue(sku.SKU, "draw", drawOf(target), "")
		}
	}
}

// compareCounts finds the lost counts of variants that the units do not show.
func (l *Loss) compareCounts(old, promoted *ledger.Ledger) {
	if old.Deleted() {
		return
	}
	kept := variantsOf(promoted)
	for _, v := range old.Variants() {
		if k := kept[v.Name]; k != nil {
			l.compareValue(v.SKU, "variants."+v.Name+".counted_at", v.CountedAt, k.CountedAt)
			l.compareValue(v.SKU, "variants."+v.Name+".shortfall", v.Shortfall, k.Shortfall)
		}
	}
}

func drawOf(l *ledger.Ledger) string {
	if state := l.Availability().Draw; state != 0 {
		return state.String()
	}
	return ""
}

func (l *Loss) compareViews(old, promoted *stock.SKU) {
	if old.DeletedAt != 0 || promoted.DeletedAt != 0 {
		l.compareValue(old.SKU, "deleted_at", old.DeletedAt, promoted.DeletedAt)
		return
	}
	l.compareValue(old.SKU, "frozen", old.Frozen, promoted.Frozen)
	l.compareValue(old.SKU, "recovering", old.Recovering, promoted.Recovering)
	l.compareValue(old.SKU, "counted_at", old.CountedAt, promoted.CountedAt)
	l.compareValue(old.SKU, "shortfall", old.Shortfall, promoted.Shortfall)
	l.compareValue(old.SKU, "commitment", old.Commitment, promoted.Commitment)
	for _, setting := range stock.SKUSettings() {
		in := func(sku *stock.SKU) any { return reflect.ValueOf(setting.In(&sku.Spec)).Elem().Interface() }
		l.compareValue(old.SKU, setting.Name, in(old), in(promoted))
	}
}
