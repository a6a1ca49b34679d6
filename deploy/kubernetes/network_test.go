package kubernetes_test

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"
)

// callers are the labels of pods, by namespace and name. The release is in the namespace shop.
var callers = map[string]labels.Set{
	"shop/app":              {"app": "cart"},
	"shop/other":            {},
	"shop/tool":             {"app.kubernetes.io/component": "tool", "app.kubernetes.io/name": "quartet", "app.kubernetes.io/instance": "db-quartet"},
	"monitoring/prometheus": {},
	"observability/scraper": {},
	"web/app":               {"app": "cart"},
}

// admitted returns the sorted names of the callers that a policy admits to a port, and the address ranges.
// A rule without peers adds "everyone".
func admitted(t *testing.T, policy *networkingv1.NetworkPolicy, port int) string {
	t.Helper()
	var names []string
	for _, rule := range policy.Spec.Ingress {
		if len(rule.Ports) == 0 {
			t.Errorf("%s has a rule for every port: %v", policy.Name, rule)
		}
		if !slices.ContainsFunc(rule.Ports, func(p networkingv1.NetworkPolicyPort) bool { return p.Port.IntValue() == port }) {
			continue
		}
		if len(rule.From) == 0 {
			names = append(names, "everyone")
		}
		for _, peer := range rule.From {
			names = append(names, selectedBy(t, peer)...)
		}
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), " ")
}

func selectedBy(t *testing.T, peer networkingv1.NetworkPolicyPeer) (names []string) {
	t.Helper()
	if peer.IPBlock != nil {
		return []string{peer.IPBlock.CIDR}
	}
	matches := func(s *metav1.LabelSelector, set labels.Set) bool {
		selector, err := metav1.LabelSelectorAsSelector(s)
		if err != nil {
			t.Fatal(err)
		}
		return selector.Matches(set)
	}
	for name, pod := range callers {
		namespace, _, _ := strings.Cut(name, "/")
		inNamespace := namespace == "shop" && peer.PodSelector != nil
		if peer.NamespaceSelector != nil {
			inNamespace = matches(peer.NamespaceSelector, labels.Set{"kubernetes.io/metadata.name": namespace})
		}
		if inNamespace && (peer.PodSelector == nil || matches(peer.PodSelector, pod)) {
			names = append(names, name)
		}
	}
	return names
}

func TestPoliciesAdmitOnlyTheListedPeers(t *testing.T) {
	const namespace, prometheus = "shop/app shop/other shop/tool", "monitoring/prometheus"
	examples := regexp.MustCompile(`(?m)^networkPolicy:\n(  .*\n)+`).FindAllString(readText(t, "README.md"), -1)
	if len(examples) != 3 {
		t.Fatalf("want three examples in the guide, got %q", examples)
	}
	for _, test := range []struct{ values, clients, metrics string }{
		{"", namespace, prometheus},
		{"networkPolicy: {clients: []}", namespace, prometheus}, // "helm upgrade --reuse-values" from 0.9.0
		{"networkPolicy: {clients: null, monitoring: null}", namespace, namespace},
		{"networkPolicy: {monitoring: []}", namespace, namespace},
		{"networkPolicy: {clients: [{podSelector: {matchLabels: {app: cart}}}]}", "shop/app shop/tool", prometheus},
		{examples[0], namespace + " web/app", prometheus},
		{examples[1] + "service: {type: LoadBalancer}", "everyone", prometheus},
		{examples[2], namespace, "observability/scraper"},
		{"networkPolicy: {allClients: true, clients: [{podSelector: {}}], monitoring: []}", "everyone", namespace},
		{"networkPolicy: {allClients: null}", namespace, prometheus}, // "helm upgrade --reuse-values" from 0.10.0
		{"networkPolicy: {clients: [{ipBlock: {cidr: 0.0.0.0/0}}]}", "0.0.0.0/0 shop/tool", prometheus},
	} {
		text, ok := render(t, "gateways: {enabled: true}\nbackup: {enabled: true}\n"+test.values)
		if !ok || strings.Count(text, "kind: NetworkPolicy") != 3 {
			t.Fatalf("%s: want three policies in\n%s", test.values, text)
		}
		for document := range strings.SplitSeq(text, "\n---\n") {
			if !strings.Contains(document, "kind: NetworkPolicy") {
				continue
			}
			var policy networkingv1.NetworkPolicy
			if err := yaml.UnmarshalStrict([]byte(document), &policy); err != nil {
				t.Fatal(err)
			}
			want := map[int]string{2379: test.clients, 2380: "", 2381: test.metrics}
			if policy.Name == "db-quartet-backup" {
				want[2379] = ""
			}
			for port := range want {
				if got := admitted(t, &policy, port); got != want[port] {
					t.Errorf("%s: port %d of %s admits %q, want %q", test.values, port, policy.Name, got, want[port])
				}
			}
		}
	}
}

func TestExternalServiceNeedsClients(t *testing.T) {
	for _, kind := range []string{"NodePort", "LoadBalancer"} {
		service := "service: {type: " + kind + "}\n"
		if text, ok := render(t, service); ok || !strings.Contains(text, "networkPolicy.clients") {
			t.Errorf("%s: want an error that names the value, got\n%.300s", kind, text)
		}
		for _, policy := range []string{"{enabled: false}", "{allClients: true}", "{clients: [{ipBlock: {cidr: 192.0.2.0/24}}]}"} {
			if text, ok := render(t, service+"networkPolicy: "+policy); !ok {
				t.Errorf("%s with %s: %s", kind, policy, text)
			}
		}
	}
}

func TestNotesSayWhoIsAdmitted(t *testing.T) {
	for values, want := range map[string][]string{
		"{}":                                 {"only the pods of the namespace shop", "networkPolicy.clients", "network plugin"},
		"migrate: {from: ['http://a:2379']}": {"only the pods of the namespace shop"},
		"networkPolicy: {clients: [{podSelector: {}}]}": {"the peers in networkPolicy.clients", "network plugin"},
		"networkPolicy: {enabled: false}":               {"every address", "networkPolicy.enabled"},
		"networkPolicy: {allClients: true}":             {"client port admits every address", "networkPolicy.allClients"},
	} {
		cmd := exec.CommandContext(t.Context(), "helm", "install", "db", "chart", "--namespace=shop", "--values=-", "--dry-run=client")
		cmd.Stdin = strings.NewReader(values)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		_, notes, _ := strings.Cut(string(out), "\nNOTES:\n")
		for _, words := range want {
			if !strings.Contains(notes, words) {
				t.Errorf("%s: want %q in\n%s", values, words, notes)
			}
		}
	}
}
