package bench

import (
	_ "embed"
	"html/template"
	"io"
)

//go:embed report.html
var reportHTML string

// writePage executes a template of report.html. svg is the page's chart, or empty.
func writePage(w io.Writer, name, svg string, data map[string]any) error {
	pages, err := template.New("report").Parse(reportHTML)
	if err != nil {
		return err
	}
	data["Chart"] = template.HTML(svg) // package chart escapes all text
	return pages.ExecuteTemplate(w, name, data)
}

// WriteHTML writes the result as a self-contained page. The baseline may be nil.
func (r *Result) WriteHTML(w io.Writer, baseline *Result) error {
	svg, err := r.chart()
	if err != nil {
		return err
	}
	data := map[string]any{"Result": r, "Summary": r.Summary()}
	if baseline != nil {
		data["Diff"] = r.Diff(baseline)
	}
	return writePage(w, "result", svg, data)
}

// WriteHTML writes the comparison as a self-contained page.
func (c *Comparison) WriteHTML(w io.Writer) error {
	svg, _, err := c.chart()
	if err != nil {
		return err
	}
	return writePage(w, "comparison", svg, map[string]any{"Comparison": c})
}
