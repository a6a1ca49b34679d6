// Package diagnosis defines the health of a cluster. It has the catalogue of findings, the state of a member, the
// verdict that follows from both, and the rule for stopping members. The status, the doctor, the console and the alerts
// all use these definitions.
//
// To add a finding, declare its Kind in catalogue.go, and pass that Kind to List.Add where the condition is detected.
// Then regenerate docs/reference/findings.md with the command at its top.
package diagnosis

import (
	"cmp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// The severities of findings and alerts. gatewaypb.Finding defines them.
const (
	Page    = "page"
	Ticket  = "ticket"
	Warning = "warning"
	Info    = "info"
)

// Kind is one row of the catalogue.
type Kind struct {
	// Name is unique. Category is the field "kind" of a finding and of its metric, and defaults to Name.
	Name, Category string
	Severity       string
	// Impairs is true if the finding prevents the verdict Healthy.
	Impairs bool
	// Subject is the pattern of the finding's subject. The affected part replaces NAME.
	Subject string
	// When describes the condition for the reference page.
	When   string
	Remedy string
	// Alerts names the alerts that this finding's condition fires, separated by spaces. They must have the same severity
	// and remedy.
	Alerts string
	// Escalation is the zero value unless the condition can also fire an alert that pages.
	Escalation Escalation
}

// Escalation is an alert that pages for the condition of a ticket, although the finding itself stays a ticket.
type Escalation struct {
	Alert string
	// When describes the cases that page, for the reference page. After is how long such a case must last.
	When  string
	After time.Duration
}

var catalogue []Kind

func declare(k Kind) Kind {
	k.Category = cmp.Or(k.Category, k.Name)
	catalogue = append(catalogue, k)
	return k
}

// Catalogue returns all kinds in the order of their declaration.
func Catalogue() []Kind { return slices.Clone(catalogue) }

// Impairs reports whether a finding prevents the verdict Healthy. A later release may send a finding that the catalogue
// lacks, or has with another severity. Such a finding impairs the cluster if it is a page or a ticket.
func Impairs(f *gatewaypb.Finding) bool {
	for _, k := range catalogue {
		if k.Is(f) && k.Severity == f.Severity {
			return k.Impairs
		}
	}
	return f.Severity == Page || f.Severity == Ticket
}

// Is reports whether f is of this kind.
func (k Kind) Is(f *gatewaypb.Finding) bool { return f.Name == k.Name }

// With returns the kind with a remedy for one case. An empty remedy keeps that of the catalogue.
func (k Kind) With(remedy string) Kind {
	k.Remedy = cmp.Or(remedy, k.Remedy)
	return k
}

func (k Kind) subject(name string) string {
	return oneLine(strings.Replace(k.Subject, "NAME", name, 1))
}

// Line returns a finding as the status prints it. Scripts match the label at its beginning.
func Line(f *gatewaypb.Finding) string {
	label := map[string]string{Page: "FAILING", Ticket: "DEGRADED", Warning: "WARNING", Info: "OK"}[f.Severity]
	switch f.Kind {
	case NoSpace.Category:
		return "ALARM " + f.Detail
	case GatewayDown.Category:
		return "DOWN " + f.Subject + " " + f.Detail
	case CertificateExpires.Category:
		label = "WARNING"
	}
	return label + " " + describe(f)
}

// List collects findings.
type List []*gatewaypb.Finding

// Add appends a finding about the named part, unless detail is empty.
func (l *List) Add(k Kind, name, detail string) {
	if detail != "" {
		*l = append(*l, &gatewaypb.Finding{
			Name: k.Name, Kind: k.Category, Severity: k.Severity, Subject: k.subject(name), Detail: oneLine(detail), Remedy: oneLine(k.Remedy),
		})
	}
}

// Forward appends the finding of another process, with a subject and a detail that name that process.
func (l *List) Forward(f *gatewaypb.Finding, subject, detail string) {
	l.Add(Kind{Name: f.Name, Category: f.Kind, Severity: f.Severity, Subject: "NAME", Remedy: f.Remedy}, subject, detail)
}

// Has reports whether the list has a finding of any of the kinds.
func (l List) Has(kinds ...Kind) bool {
	return slices.ContainsFunc(kinds, func(k Kind) bool { return slices.ContainsFunc(l, k.Is) })
}

// Sorted returns a copy of the list with the worst findings first.
func (l List) Sorted() List {
	order := []string{Page, Ticket, Warning, Info}
	return slices.SortedStableFunc(slices.Values(l), func(a, b *gatewaypb.Finding) int {
		return slices.Index(order, a.Severity) - slices.Index(order, b.Severity)
	})
}

// oneLine replaces control characters, which could drive a terminal, and invalid UTF-8, which protobuf refuses.
func oneLine(text string) string {
	return strings.Join(strings.FieldsFunc(strings.ToValidUTF8(text, "?"), unicode.IsControl), " ")
}
