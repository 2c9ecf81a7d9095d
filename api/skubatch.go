// This file serves POST /v1/skus:batch, with which a shop imports its catalogue or sends the counts
// of many SKUs. The rules of an item are in ledger.Upsert.

package api

import (
	"bytes"
	"cmp"
	"fmt"
	"net/http"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	// maxBatchSKUs bounds the time for which one batch occupies the actors of a running sale.
	maxBatchSKUs = 1000
	// skuBatchTurns is the number of batches that a key name may execute at once on one node. Two
	// keep the log busy. Without a limit, an import over many connections could take the admission
	// tokens of orders, and orders would wait in the mailboxes behind all its items.
	skuBatchTurns = 2
)

// skuItem is a decoded item of a batch.
type skuItem struct {
	ledger.Upsert
	// rejection reports the first invalid value. It fails only this item.
	rejection *problem
}

// upsertSKUs creates or updates independent SKUs. As in placeBatch, a structural error fails the
// whole request, and an invalid value only its item.
func (req *request) upsertSKUs() *problem {
	dryRun, p := boolParam("dry_run", req.query["dry_run"])
	if p != nil {
		return p
	}
	req.audited = req.audited && !dryRun
	retry, p := req.isRetry()
	if p != nil {
		return p
	}
	if p := req.readBody(req.server.cfg.MaxBatchBytes, requiredBody); p != nil {
		return p
	}
	items, p := decodeSKUBatch(req.in)
	if p != nil {
		return p
	}
	if !req.reserve(int64(len(items)) * maxProblemBytes) {
		return req.outOfMemory()
	}
	if p := req.auditSummary("", fmt.Appendf(nil, `{"skus":%d}`, len(items))); p != nil {
		return p
	}
	outcomes, p := req.doUpserts(items, dryRun, retry)
	if p != nil {
		return p
	}
	req.items = len(items)
	req.setServerTiming()
	b := appendArray(append(req.out, `{"results":`...), items, func(b []byte, item *skuItem) []byte {
		if item.rejection != nil {
			return req.appendItemProblem(b, item.rejection)
		}
		out := &outcomes[0]
		outcomes = outcomes[1:]
		return req.appendUpsertResult(b, out)
	})
	return req.writeJSON(http.StatusOK, append(b, '}'))
}

// doUpserts returns one outcome for each item without a rejection.
func (req *request) doUpserts(items []skuItem, dryRun, retry bool) (outcomes []stock.Outcome, p *problem) {
	s := req.server
	ctx, cancel := req.context()
	defer cancel()
	turns := s.readTurns.sized(req.turnKey(), skuBatchTurns)
	p = runInTurn(ctx, turns, boundSKUBatches, func() {
		req.coreStart = s.cfg.Now()
		commands := make([]ledger.Request, 0, len(items))
		for i := range items {
			if item := &items[i]; item.rejection == nil {
				item.Caller = req.caller.Name
				item.Retry = retry
				item.DryRun = dryRun
				if item.Patch.Allocation != nil {
					item.Seed = seedFor(*item.Patch.Allocation)
				}
				commands = append(commands, &item.Upsert)
			}
		}
		outcomes = req.scope.core.DoAll(ctx, commands)
		req.coreEnd = s.cfg.Now()
	})
	return outcomes, p
}

func (req *request) appendUpsertResult(b []byte, out *stock.Outcome) []byte {
	if p := outcomeProblem(out, out.Result != 0); p != nil {
		return req.appendItemProblem(b, p)
	}
	status := `{"status":200`
	if out.Result == stock.Created {
		status = `{"status":201`
	}
	return append(constField(append(b, status...), "result", out.Result.String()), '}')
}

func decodeSKUBatch(body []byte) ([]skuItem, *problem) {
	s, p := newScanner(body)
	if p != nil {
		return nil, p
	}
	items := make([]skuItem, 0, min(maxBatchSKUs, bytes.Count(body, []byte(`"sku"`))))
	decoder := newSKUItemDecoder()
	named := make(map[string]bool, cap(items))
	p = s.batch("skus", maxBatchSKUs, func(i int) *problem {
		item, p := decoder.scan(&s)
		if p != nil {
			return p.within(fmt.Sprintf("skus[%d]", i))
		}
		if named[item.SKU] && item.rejection == nil {
			item.rejection = invalid("sku", "is repeated; a batch may have only one item for each SKU")
		}
		named[item.SKU] = true
		items = append(items, item)
		return nil
	})
	if p != nil {
		return nil, p
	}
	return items, nil
}

// skuItemDecoder has the fields of an item, which are bound to the decoder once for a whole batch.
type skuItemDecoder struct {
	item   skuItem
	stock  int64
	fields []field
	names  []string
}

// The positions of the members in skuItemDecoder.fields that need more than field.scan.
const (
	itemSKU = iota
	itemStock
	itemCount
	itemVariants
)

func newSKUItemDecoder() *skuItemDecoder {
	d := new(skuItemDecoder)
	d.fields = []field{
		itemSKU:      {name: "sku", dst: &d.item.SKU},
		itemStock:    {name: "stock", dst: &d.stock, max: stock.MaxStock},
		itemCount:    {name: "count"},
		itemVariants: {name: "variants"},
	}
	for _, s := range stock.SKUSettings() {
		d.fields = append(d.fields, settingField(s, s.InPatch(&d.item.Patch)))
	}
	d.names = fieldNames(d.fields)
	return d
}

// scan reads one item. It returns structural errors, and stores the others in the item.
func (d *skuItemDecoder) scan(s *scanner) (skuItem, *problem) {
	d.item = skuItem{}
	seen, p := s.object(d.names, func(i int) (p *problem) {
		var rejection *problem
		switch i {
		case itemCount:
			d.item.Count, rejection, p = scanCount(s)
		case itemVariants:
			d.item.Variants, rejection, p = scanUpsertVariants(s)
		default:
			rejection, p = d.fields[i].scanValue(s)
		}
		d.item.rejection = cmp.Or(d.item.rejection, rejection)
		return p
	})
	if p != nil {
		return skuItem{}, p
	}
	if !seen.has(itemSKU) {
		return skuItem{}, fieldProblem(missingField, "sku", "")
	}
	item := d.item
	if seen.has(itemStock) {
		item.Stock = new(d.stock)
	}
	for _, i := range [...]int{itemStock, itemCount} {
		if seen.has(i) && seen.has(itemVariants) {
			item.rejection = cmp.Or(item.rejection, invalid(d.names[i], stockWithVariants))
		}
	}
	for i, v := range item.Variants {
		if codes := item.Patch.Codes; v.Stock == nil && codes != nil && *codes {
			item.Variants[i].Stock = new(int64(codeStock))
		}
	}
	if source := item.Patch.PublicSource; source != nil { // A longer text would not fit a command.
		reason := stock.CheckText(*source, 0, stock.MaxPublicValueBytes)
		item.rejection = cmp.Or(item.rejection, invalidIf("public_source", reason))
	}
	item.rejection = cmp.Or(invalidIf("sku", stock.CheckSKU(item.SKU)), item.rejection, invalidIf(d.item.Patch.Check()))
	return item, nil
}
