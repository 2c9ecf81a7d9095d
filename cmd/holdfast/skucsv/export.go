package skucsv

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"

	"holdfast/client"
	"holdfast/stock"
)

// Export collects SKUs as rows of our format. Its zero value is empty.
type Export struct {
	rows [][]any // nil is an empty cell
}

// exportColumns omits hot, because leaders set it themselves and an import would undo that. It
// omits the settings of shadow SKUs, so that either kind of key can import any export.
func exportColumns() []string {
	columns := []string{skuColumn, onHandColumn, soldSeenColumn, returnedTotalColumn, variantColumn, groupColumn}
	for _, s := range stock.SKUSettings() {
		if s.Name != "hot" && !s.ShadowOnly {
			columns = append(columns, s.Name)
		}
	}
	return columns
}

// Add appends a SKU as the API returns it. If it has variants, each of them gets a row.
func (e *Export) Add(sku json.RawMessage, variants ...client.Variant) error {
	var s client.SKU
	if err := json.Unmarshal(sku, &s); err != nil {
		return err
	}
	var members map[string]any
	decoder := json.NewDecoder(bytes.NewReader(sku))
	decoder.UseNumber()
	if err := decoder.Decode(&members); err != nil {
		return err
	}
	// The API reports the default as the hold TTL. Importing that number would forbid a longer TTL.
	if members["max_hold_ms"] == members["hold_ttl_ms"] {
		delete(members, "max_hold_ms")
	}
	// The API also reports the times that follow from a duration, but rejects a request with both.
	if s.WindowMS != 0 {
		delete(members, "draw_at")
	}
	for i := range s.Waves {
		if s.Waves[i].AfterMS != nil {
			s.Waves[i].OpensAt = nil
		}
	}
	members["waves"] = s.Waves
	members["auto_freeze"] = s.AutoFreeze
	if len(variants) == 0 {
		e.addRow(members, client.Variant{
			Available: s.Available, Held: s.Held, Shortfall: s.Shortfall, SoldTotal: s.SoldTotal, ReturnedTotal: s.ReturnedTotal,
		})
	}
	for _, v := range variants {
		members[variantColumn] = v.Variant
		members[groupColumn] = v.Group
		e.addRow(members, v)
	}
	return nil
}

func (e *Export) addRow(members map[string]any, v client.Variant) {
	members[onHandColumn] = max(0, v.Available+v.Held-v.Shortfall)
	members[soldSeenColumn] = v.SoldTotal
	members[returnedTotalColumn] = v.ReturnedTotal
	var row []any
	for _, column := range exportColumns() {
		row = append(row, members[column])
	}
	e.rows = append(e.rows, row)
}

// WriteCSV writes the header and the rows.
func (e *Export) WriteCSV(out io.Writer) error {
	records := [][]string{exportColumns()}
	for _, row := range e.rows {
		record := make([]string, len(row))
		for i, value := range row {
			switch v := value.(type) {
			case nil:
			case []client.Wave:
				record[i] = joinWaves(v)
			case client.AutoFreeze:
				record[i] = JoinAutoFreeze(v)
			default:
				record[i] = fmt.Sprint(v)
			}
		}
		records = append(records, record)
	}
	return csv.NewWriter(out).WriteAll(records)
}

// Objects returns each row as a JSON object, with the columns as its members.
func (e *Export) Objects() []map[string]any {
	columns := exportColumns()
	objects := make([]map[string]any, len(e.rows))
	for i, row := range e.rows {
		objects[i] = make(map[string]any)
		for j, column := range columns {
			objects[i][column] = row[j]
		}
	}
	return objects
}
