package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/stock/pricing"
)

// maxPromotionsFileBytes leaves room for comments and indentation around the largest set.
const maxPromotionsFileBytes = 8 * pricing.MaxSetBytes

func (a *app) promotionsCommand() *cobra.Command {
	r := &remote{credentials: credentials{env: a.Env}}
	cmd := groupCommand("promotions", "Replace and show discounts, gifts and coupons", "  holdfast promotions show",
		a.promotionsApplyCommand(r), a.promotionsShowCommand(r))
	r.admin(cmd)
	return cmd
}

func (a *app) promotionsApplyCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "apply FILE", Short: "Replace all promotions by those of a file", Args: exactly("FILE"),
		Example: "  holdfast promotions apply promotions.yaml --dry-run",
		Long: `Replace all promotions by those of a YAML or JSON file, and show the difference. Promotions that
are not in the file are removed. If FILE is -, read standard input.`,
	}
	dryRun := cmd.Flags().Bool("dry-run", false, "show the difference without changing anything")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		set, err := parseInput(a.In, args[0], readPromotions)
		if err != nil {
			return exitWith(ExitUsage, err)
		}
		return r.call(cmd.Context(), func(ctx context.Context, c *client.Client) error {
			return a.applyPromotions(ctx, c, set.Promotions(), *dryRun)
		})
	}
	return cmd
}

func readPromotions(in io.Reader) (*pricing.Set, error) {
	limited := &io.LimitedReader{R: in, N: maxPromotionsFileBytes + 1}
	decoder := yaml.NewDecoder(limited)
	var root yaml.Node
	err := decoder.Decode(&root)
	if err == nil && decoder.Decode(new(yaml.Node)) != io.EOF {
		err = errors.New("the file continues after its first YAML document; put all promotions into one list")
	}
	switch {
	case limited.N == 0:
		return nil, fmt.Errorf("the file has more than %d bytes; remove promotions that have ended", maxPromotionsFileBytes)
	case err == io.EOF:
		return nil, errors.New("the file is empty; to remove all promotions, write 'promotions: []'")
	case err != nil:
		return nil, err
	}
	keepAsWritten(&root)
	var value any
	if err := root.Decode(&value); err != nil {
		return nil, err
	}
	doc, err := json.Marshal(value)
	if err != nil {
		return nil, errors.New("a member's name is not a word; look for a comma in a number, such as 1,000")
	}
	return pricing.Parse(doc)
}

// keepAsWritten turns values that YAML would convert into strings, which pricing.Parse rejects
// where they do not fit. Otherwise 9.00 would mean 9 cents, 0100 would mean 64, and a time without
// a zone would be in UTC. Only a percentage may have decimals.
func keepAsWritten(n *yaml.Node) {
	isConvertedInt := n.Tag == "!!int" && !json.Valid([]byte(n.Value))
	if isConvertedInt || n.Tag == "!!float" || n.Tag == "!!timestamp" {
		n.Tag = "!!str"
	}
	for i, child := range n.Content {
		isPercentage := n.Kind == yaml.MappingNode && i%2 == 1 && n.Content[i-1].Value == "percent_off"
		if !isPercentage || !json.Valid([]byte(child.Value)) {
			keepAsWritten(child)
		}
	}
}

// promotionChange is one row of the difference between two sets.
type promotionChange struct {
	ID     string `json:"id"`
	Change string `json:"change"` // added, changed or removed
	Detail string `json:"detail"`
}

// applyPromotions replaces only the version that it has compared, so the difference is exact. It
// also sends an unchanged set, because the node's copy may be outdated.
func (a *app) applyPromotions(ctx context.Context, c *client.Client, list []pricing.Promotion, dryRun bool) error {
	set, err := operator.Promotions(ctx, c)
	if err != nil {
		return err
	}
	changes := diffPromotions(set.Promotions, list)
	if !dryRun {
		if set.ETag == "" {
			return errors.New("the promotions came without an ETag, so a concurrent change could be lost; let your proxy pass that header on")
		}
		set, err = operator.ReplacePromotions(ctx, c, list, set.ETag)
	}
	if err != nil {
		a.adviseRetry(err, "")
		return err
	}
	a.warnOfUnusableSKUs(ctx, c, list)
	a.warnOfUnknownGoods(ctx, c, list)
	summary := newTable("VERSION", "PROMOTIONS", "CHANGES", "DRY RUN")
	rows := newTable("PROMOTION", "CHANGE", "DETAIL")
	summary.add(set.Version, len(list), len(changes), dryRun)
	for _, change := range changes {
		rows.add(change.ID, change.Change, change.Detail)
	}
	return a.print(map[string]any{"version": set.Version, "dry_run": dryRun, "changes": changes}, withRows(summary, rows)...)
}

// warnOfUnusableSKUs only warns, because a coupon may be created after its promotion.
func (a *app) warnOfUnusableSKUs(ctx context.Context, c *client.Client, list []pricing.Promotion) {
	skus, err := readPromotionStock(ctx, c, list)
	for _, s := range skus {
		if s.Note != "" {
			fmt.Fprintf(a.Err, "warning: orders skip the promotions with the coupon, budget or gift %s: %s\n", s.SKU, s.Note)
		}
	}
	if err != nil {
		fmt.Fprintf(a.Err, "warning: %v; check it with 'holdfast promotions show'\n", err)
	}
}

// warnOfUnknownGoods finds misspelled names, with which a promotion would never apply.
func (a *app) warnOfUnknownGoods(ctx context.Context, c *client.Client, list []pricing.Promotion) {
	checked := map[string]bool{}
	for _, p := range list {
		for _, name := range slices.Concat(p.SKUs, p.GetSKUs) {
			if checked[name] {
				continue
			}
			checked[name] = true
			_, err := c.SKU(ctx, name)
			if client.CodeOf(err) == "sku_not_found" {
				fmt.Fprintf(a.Err, "warning: promotion %s names the SKU %s, which does not exist; correct the name, or create the SKU\n", p.ID, name)
			} else if err != nil {
				fmt.Fprintf(a.Err, "warning: the names in skus and get_skus were checked only up to %s: %v\n", name, err)
				return
			}
		}
	}
}

func diffPromotions(old, next []pricing.Promotion) []promotionChange {
	changes := []promotionChange{}
	left := map[string]pricing.Promotion{}
	for _, p := range old {
		left[p.ID] = p
	}
	for _, p := range next {
		if before, existed := left[p.ID]; !existed {
			changes = append(changes, promotionChange{p.ID, "added", describePromotion(p)})
		} else if detail := changedMembers(membersOf(before), membersOf(p)); detail != "" {
			changes = append(changes, promotionChange{p.ID, "changed", detail})
		}
		delete(left, p.ID)
	}
	for _, id := range slices.Sorted(maps.Keys(left)) {
		changes = append(changes, promotionChange{id, "removed", describePromotion(left[id])})
	}
	return changes
}

// membersOf goes through JSON, so that a new member needs no code here.
func membersOf(p pricing.Promotion) (members map[string]json.RawMessage) {
	text, _ := json.Marshal(p) // p came from JSON, so neither call can fail
	_ = json.Unmarshal(text, &members)
	return members
}

func showMember(value json.RawMessage) string {
	return orDash(strings.ReplaceAll(string(value), `"`, ""))
}

func changedMembers(old, next map[string]json.RawMessage) string {
	all := maps.Clone(old)
	maps.Copy(all, next)
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if !slices.Equal(old[name], next[name]) {
			parts = append(parts, fmt.Sprintf("%s %s -> %s", name, showMember(old[name]), showMember(next[name])))
		}
	}
	return strings.Join(parts, ", ")
}

func describePromotion(p pricing.Promotion) string {
	members := membersOf(p)
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if name != "id" && name != "scope" && name != "type" {
			parts = append(parts, name+" "+showMember(members[name]))
		}
	}
	return fmt.Sprintf("%s %s: %s", p.Scope, p.Type, strings.Join(parts, ", "))
}

// promotionStock has the counters of a coupon, a budget or a gift.
type promotionStock struct {
	SKU       string `json:"sku"`
	Stock     int64  `json:"stock"`
	Available int64  `json:"available"`
	Held      int64  `json:"held"`
	Sold      int64  `json:"sold"`
	// Note is "frozen", "not_found", "needs_mode_hold", "has_variants" or "codes_need_coupon" if
	// that keeps carts from taking a unit.
	Note string `json:"note,omitempty"`
}

func (a *app) promotionsShowCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "show", Short: "Show the promotions, with the counters of their coupons, budgets and gifts", Args: exactly(),
		Example: "  holdfast promotions show",
	}
	// --timeout applies to each request, because a set can have 2,000 coupons and gifts.
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return r.stream(cmd.Context(), a.showPromotions) }
	return cmd
}

// showPromotions prints the rules even if a coupon's shard is down, and then returns that error.
func (a *app) showPromotions(ctx context.Context, c *client.Client) error {
	set, err := operator.Promotions(ctx, c)
	if err != nil {
		return err
	}
	summary := newTable("VERSION", "PROMOTIONS")
	rules := newTable("PROMOTION", "RULE")
	summary.add(set.Version, len(set.Promotions))
	for _, p := range set.Promotions {
		rules.add(p.ID, describePromotion(p))
	}
	skus, err := readPromotionStock(ctx, c, set.Promotions)
	counters := newTable("SKU", "STOCK", "AVAILABLE", "HELD", "SOLD", "NOTE")
	for _, s := range skus {
		counters.add(s.SKU, s.Stock, s.Available, s.Held, s.Sold, s.Note)
	}
	result := map[string]any{"version": set.Version, "promotions": set.Promotions, "skus": skus}
	return errors.Join(err, a.print(result, withRows(summary, rules, counters)...))
}

func readPromotionStock(ctx context.Context, c *client.Client, list []pricing.Promotion) ([]promotionStock, error) {
	names := map[string]bool{}
	for _, p := range list {
		names[p.Coupon] = true
		names[p.Budget] = true
		names[p.Gift] = true
	}
	delete(names, "")
	all := []promotionStock{}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		sku, err := c.SKU(ctx, name)
		s := promotionStock{SKU: name, Stock: sku.Stock, Available: sku.Available, Held: sku.Held, Sold: sku.Sold}
		switch {
		case client.CodeOf(err) == "sku_not_found":
			s.Note = "not_found"
		case err != nil:
			return all, fmt.Errorf("read the counters of %s: %w", name, err)
		case sku.Frozen:
			s.Note = "frozen"
		case sku.Mode != "hold":
			s.Note = "needs_mode_hold"
		case sku.Codes && slices.ContainsFunc(list, func(p pricing.Promotion) bool { return p.Gift == name || p.Budget == name }):
			s.Note = "codes_need_coupon"
		case sku.VariantCount > 0 && !sku.Codes:
			s.Note = "has_variants"
		}
		all = append(all, s)
	}
	return all, nil
}
