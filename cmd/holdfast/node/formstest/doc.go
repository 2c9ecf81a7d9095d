// Package formstest checks that no form of an order forgets a field. An order is written out by
// hand in several packages (ADR 58), and the compiler does not notice a missing line. The test
// finds the fields by reflection, so a new field is covered without changing the test.
package formstest
