package skucsv

import (
	"fmt"
	"io"

	"holdfast/stock"
)

// ReadNames returns the SKUs in the file that a site promotion writes.
func ReadNames(in io.Reader) (names []string, err error) {
	t, err := openTable(in, defaultLimits, []format{{name: "promotion.csv", sku: skuColumn, quantity: "withheld"}})
	if err != nil {
		return nil, err
	}
	err = t.eachRow(func() error {
		name := t.cells[t.columns[skuColumn]]
		if reason := stock.CheckSKU(name); reason != "" {
			return fmt.Errorf("sku %s", reason)
		}
		names = append(names, name)
		return nil
	})
	return names, err
}
