package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast/bench"
	"holdfast/bench/benchtest"
	"holdfast/bench/chart"
	"holdfast/bench/format"
	"holdfast/bench/load"
	"holdfast/internal/testkit/docstest"
)

func readPublished[T any](t *testing.T, name string) *T {
	t.Helper()
	result := new(T)
	if err := json.Unmarshal([]byte(docstest.Read(t, "bench/results/"+name)), result); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return result
}

// publishedComparisons reads the results of compare, whose parts may have run separately. No
// workload may be in two files, so that an old result cannot remain beside a new one.
func publishedComparisons(t *testing.T) (rates, latency *Comparison) {
	t.Helper()
	latency = new(Comparison)
	files, _ := filepath.Glob("../results/compare*.json")
	fileOf := make(map[string]string)
	for _, file := range files {
		c := readPublished[Comparison](t, filepath.Base(file))
		if !c.Audit.Passed() || len(c.Skipped) > 0 {
			t.Fatalf("%s has failed an audit or skipped a rival", file)
		}
		for _, m := range c.Matches {
			if fileOf[m.Name] != "" {
				t.Fatalf("%s is in %s and in %s; remove the older file", m.Name, fileOf[m.Name], file)
			}
			fileOf[m.Name] = file
			if len(m.Rates) > 0 {
				latency = c
				continue
			}
			rates = cmp.Or(rates, &Comparison{Rounds: c.Rounds, DurationS: c.DurationS, Machine: c.Machine})
			if c.Rounds != rates.Rounds || c.DurationS != rates.DurationS || c.Machine != rates.Machine {
				t.Fatalf("%s differs from the other files in --rounds, --duration or the machine", file)
			}
			rates.Matches = append(rates.Matches, m)
		}
	}
	if rates == nil {
		t.Fatal("bench/results has no comparison")
	}
	position := func(m Match) int {
		return slices.IndexFunc(newMatches(), func(known Match) bool { return known.Name == m.Name })
	}
	slices.SortFunc(rates.Matches, func(a, b Match) int { return position(a) - position(b) })
	return rates, latency
}

// The tests of the charts share docs/reference/benchmarks.md, so they do not run in parallel.
func TestDocsChartOfTheComparison(t *testing.T) {
	c, _ := publishedComparisons(t)
	svg, alt, err := c.chart()
	if err != nil || svg == "" {
		t.Fatalf("no chart: %v", err)
	}
	docstest.File(t, "docs/images/compare.svg", svg)
	docstest.Section(t, "README.md", "chart of the comparison", "\n!["+alt+"](docs/images/compare.svg)\n\n")
	docstest.Section(t, "README.zh-CN.md", "chart of the comparison", "\n!["+inChinese(t, alt)+"](docs/images/compare.svg)\n\n")
	docstest.Section(t, "docs/reference/benchmarks.md", "chart of the comparison", "\n!["+alt+"](../images/compare.svg)\n\n")
}

func TestDocsTablesOfTheComparison(t *testing.T) {
	c, _ := publishedComparisons(t)
	n := format.Number
	var ratios, costs [][]string
	for _, m := range c.Matches {
		load := func(name string) string {
			return m.title(name) + strings.TrimPrefix(m.contestant(name).label(), holdfast)
		}
		for _, r := range m.Ratios {
			value := func(name string) string {
				if r.OfLatency {
					return format.MS(m.contestant(name).P50MS)
				}
				return n(m.contestant(name).Rate.Median) + "/s"
			}
			ratios = append(ratios, []string{
				load(r.Of), "`" + r.Part + "`", value(r.Of), m.contestant(r.To).label() + ", " + value(r.To),
				r.Text(), r.goalText(), format.When(!r.OfLatency, n(r.Stored.Median)),
			})
		}
		for _, k := range m.Contestants {
			if c := k.Cost; c != (bench.Cost{}) && m.Clients > 1 {
				costs = append(costs, []string{load(k.Name), n(c.Commands), n(c.LogEntries), n(c.Fsyncs), n(c.PeerWrites), n(c.NodesUS), n(c.GeneratorUS)})
			}
		}
	}
	text := fmt.Sprintf("\nMedians and ranges of %s of %g seconds:\n\n", format.Plural(c.Rounds, "paired round"), c.DurationS)
	text += docstest.Table([]string{"load", "part", "Holdfast", "against", "ratio", "target", "with the catch-up"}, ratios)
	if len(costs) > 0 {
		text += "\nThe [work per request](../operating/bench.md#reading-the-result), summed over three nodes:\n\n"
		text += docstest.Table([]string{"load", "commands", "log entries", "fsyncs", "peer writes", "CPU of the nodes, µs", "of the generator"}, costs)
	}
	docstest.Section(t, "docs/reference/benchmarks.md", "tables of the comparison", text+"\n")
}

func TestDocsChartOfLatency(t *testing.T) {
	_, c := publishedComparisons(t)
	svg, alt, err := c.latencyChart()
	if err != nil {
		t.Fatal(err)
	}
	if svg != "" {
		docstest.File(t, "docs/images/latency.svg", svg)
	}
	text := fmt.Sprintf("\nIn this chart, the orders and payments of a drop arrive on a schedule, and any wait counts as latency.\n"+
		"Each point is the median of %s of %g s. A line ends at the last rate with which its system kept up.\n\n![%s]",
		format.Plural(c.Rounds, "round"), c.DurationS, alt)
	for page, dir := range map[string]string{"README.md": "docs", "docs/reference/benchmarks.md": ".."} {
		docstest.Section(t, page, "chart of latency", format.When(svg != "", text+"("+dir+"/images/latency.svg)\n")+"\n")
	}
	text = fmt.Sprintf("\n下图中，秒杀的下单和支付请求按预定速率发出，所有等待时间都计入延迟。"+
		"每个点取 %d 轮测试的中位数，每轮 %g 秒。曲线止于该系统能承受的最高速率。\n\n![%s](docs/images/latency.svg)\n",
		c.Rounds, c.DurationS, inChinese(t, alt))
	docstest.Section(t, "README.zh-CN.md", "chart of latency", format.When(svg != "", text)+"\n")
}

// chinesePhrases has patterns and their translations, in the order in which they are applied.
var chinesePhrases = [][2]string{
	{`Bar chart of operations per second`, "每秒操作数的柱状图"},
	{`Line charts of latency against offered load`, "延迟随负载变化的折线图"},
	{`A drop, ordered and paid`, "秒杀下单并支付"},
	{`Hold, pay, expire`, "预扣、支付、超时释放"},
	{`Median latency of one caller`, "单并发的延迟中位数"},
	{`One order per request`, "每个请求一笔订单"},
	{`Batches of ([\d,]+)`, "每批 $1 笔"},
	{`Carts`, "购物车"},
	{`client`, "客户端"},
	{`callers`, "并发"},
	{` with grouping ?`, "（合并请求）"},
	{` with (\d+) shards? ?`, "（$1 个分片）"},
	{`p50 (\S+) and p99 (\S+) at (\S+) per second`, "每秒 $3 次时 p50 为 $1、p99 为 $2"},
	{`, `, "，"},
	{`: `, "："},
	{`\.( |$)`, "。"},
}

// inChinese translates the text alternative of a chart.
func inChinese(t *testing.T, alt string) string {
	for _, phrase := range chinesePhrases {
		alt = regexp.MustCompile(phrase[0]).ReplaceAllString(alt, phrase[1])
	}
	if word := regexp.MustCompile(`\b[a-z]{3,}\b`).FindString(alt); word != "" {
		t.Errorf("add a translation of %q to chinesePhrases: %s", word, alt)
	}
	return alt
}

func TestCurveCountsARoundThatFellBehindAsSlowest(t *testing.T) {
	t.Parallel()
	step := func(rate, accepted, ms float64) bench.RampStep {
		return bench.RampStep{Rate: rate, AcceptedPerS: accepted, Latency: load.Percentiles{P50: ms, P99: 10 * ms}}
	}
	k := Contestant{Name: holdfastClient, Ramps: [][]bench.RampStep{
		{step(10, 10, 1), step(20, 20, 4), step(30, 30, 8)},
		{step(10, 10, 2), step(20, 19, 6), step(30, 20, 9)},
		{step(10, 5, 0.5)},
	}}
	c := Comparison{Matches: []Match{{Rates: []float64{10, 20, 30}, Contestants: []Contestant{k}}}}
	var page strings.Builder
	benchtest.Must(t, c.WriteHTML(&page))
	benchtest.MustContain(t, page.String(), "Holdfast: p50 2ms and p99 20ms at 10 per second, p50 6ms and p99 60ms at 20 per second.", "6 (4 to -)")
}

func TestDocsChartOfASustainedRun(t *testing.T) {
	parts := readPublished[bench.Study](t, "sustained.json").Parts
	at := slices.IndexFunc(parts, func(p bench.Part) bool { return p.Name == "sustained-batches" })
	if at < 0 {
		t.Fatal("sustained.json must be the output of lab goals --parts sustained-batches -o json")
	}
	svg, alt, err := sustainedChart(&parts[at])
	if err != nil {
		t.Fatal(err)
	}
	docstest.File(t, "docs/images/sustained.svg", svg)
	docstest.Section(t, "docs/reference/benchmarks.md", "chart of a sustained run", "\n!["+alt+"](../images/sustained.svg)\n\n")
}

func TestComparisonReportDrawsTheMainRatios(t *testing.T) {
	t.Parallel()
	rates := scripted{holdfastClient: {300, 100, 200}, redisWaitAuto: {100, 100, 100}, holdfastHTTP: {1, 1, 1}, redisWait: {0}}
	var page strings.Builder
	if err := rates.mustCompare(t, partClient+","+partHTTP, 3).WriteHTML(&page); err != nil {
		t.Fatal(err)
	}
	benchtest.MustContain(t, page.String(), "All audits passed", ">Go client, 1,024 callers: 2 (1 to 3) times<",
		">Holdfast 200<", ">Redis with grouping 100<", "Skipped: redis-3")
	if strings.Contains(page.String(), "One order per request") {
		t.Error("a workload without a rival is drawn")
	}
}

// sustainedChart draws the first round of a sustained run: the rate of each side, and the flush
// lag with a sink. It also returns the text alternative.
func sustainedChart(p *bench.Part) (svg, alt string, err error) {
	rates := chart.Panel{Title: "Orders per second"}
	lag := chart.Panel{Title: "Flush lag in seconds, on the slowest node", Lines: make([]chart.Line, 1)}
	alt = fmt.Sprintf("Line charts of a sale of %g seconds.", p.DurationS)
	for _, t := range p.Trials {
		if t.Round != 1 {
			continue
		}
		withSink := t.Side == "default"
		line := chart.Line{Name: cmp.Or(format.When(withSink, "with SQLite"), "without a database")}
		for second, rate := range t.PerS {
			line.Add(float64(second+1), float64(rate))
		}
		rates.Lines = append(rates.Lines, line)
		alt += fmt.Sprintf(" %s orders per second %s.", format.Number(t.Values["per_s"]), line.Name)
		if withSink {
			for _, sample := range t.FlushLag {
				lag.Lines[0].Add(sample.AtS, sample.LagS)
			}
			alt += fmt.Sprintf(" The flush lags by up to %s seconds.", format.Number(t.Values["flush_lag_s"]))
		}
	}
	if len(rates.Lines) == 0 || len(lag.Lines[0].Times) == 0 {
		return "", "", fmt.Errorf("part %s has no round with samples of the flush lag", p.Name)
	}
	svg, err = chart.OverTime(alt, rates, lag)
	return svg, alt, err
}
