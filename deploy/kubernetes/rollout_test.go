package kubernetes_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/yaml"
)

// installedRelease is the state of a release and of its Kubernetes cluster before an upgrade.
type installedRelease struct {
	// pods has a letter for each member: R is ready, N is not ready, T is terminating, P is pending and M is missing.
	pods           string
	version        string // of Kubernetes; the default is the oldest that the chart supports
	maxUnavailable bool   // the StatefulSet has the field that the feature gate adds
	paused         bool   // the StatefulSet has the strategy OnDelete
	noChecksum     bool   // the chart of 0.9.0 installed the release
}

// objects returns the release's objects that the chart looks up, by their paths in the API.
func (r installedRelease) objects(t *testing.T) map[string]runtime.Object {
	t.Helper()
	text, ok := renderChart(t, "chart", fmt.Sprintf("members: %d", len(r.pods)), "--show-only=templates/members.yaml")
	if !ok {
		t.Fatal(text)
	}
	var members appsv1.StatefulSet
	var list corev1.ConfigMap
	for document := range strings.SplitSeq(text, "\n---\n") {
		for kind, object := range map[string]runtime.Object{"StatefulSet": &members, "ConfigMap": &list} {
			if !strings.Contains(document, "\nkind: "+kind+"\n") {
				continue
			}
			if err := yaml.Unmarshal([]byte(document), object); err != nil {
				t.Fatal(err)
			}
		}
	}
	if members.Spec.UpdateStrategy.Type != "" {
		t.Fatal("the chart sets updateStrategy, so an upgrade would end the pause of a rollout")
	}
	members.Spec.UpdateStrategy = r.strategy()
	if r.noChecksum {
		members.Annotations = nil
	}
	objects := map[string]runtime.Object{
		"/apis/apps/v1/namespaces/shop/statefulsets/db-quartet": &members,
		"/api/v1/namespaces/shop/configmaps/db-quartet-members": &list,
	}
	for i, state := range r.pods {
		if state != 'M' {
			objects[fmt.Sprintf("/api/v1/namespaces/shop/pods/db-quartet-%d", i)] = podInState(state)
		}
	}
	return objects
}

func (r installedRelease) strategy() appsv1.StatefulSetUpdateStrategy {
	if r.paused {
		return appsv1.StatefulSetUpdateStrategy{Type: appsv1.OnDeleteStatefulSetStrategyType}
	}
	rolling := &appsv1.RollingUpdateStatefulSetStrategy{Partition: new(int32)}
	if r.maxUnavailable {
		one := intstr.FromInt32(1)
		rolling.MaxUnavailable = &one
	}
	return appsv1.StatefulSetUpdateStrategy{Type: appsv1.RollingUpdateStatefulSetStrategyType, RollingUpdate: rolling}
}

func podInState(state rune) *corev1.Pod {
	pod := &corev1.Pod{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"}}
	if state == 'P' {
		return pod
	}
	ready := corev1.ConditionTrue
	if state == 'N' {
		ready = corev1.ConditionFalse
	}
	pod.Status.Conditions = []corev1.PodCondition{
		{Type: corev1.PodReady, Status: ready},
		{Type: corev1.PodScheduled, Status: corev1.ConditionTrue},
	}
	if state == 'T' {
		now := metav1.Now()
		pod.DeletionTimestamp = &now
	}
	return pod
}

// addDiscovery adds the documents from which helm learns the paths of the chart's kinds.
func addDiscovery(objects map[string]runtime.Object) {
	objects["/api"] = &metav1.APIVersions{Versions: []string{"v1"}}
	groups := &metav1.APIGroupList{}
	objects["/apis"] = groups
	for groupVersion, kinds := range map[string][]string{
		"v1":        {"ConfigMap", "Pod", "Service"},
		"apps/v1":   {"Deployment", "StatefulSet"},
		"policy/v1": {"PodDisruptionBudget"},

		"networking.k8s.io/v1": {"NetworkPolicy"},
	} {
		resources := &metav1.APIResourceList{GroupVersion: groupVersion}
		for _, kind := range kinds {
			resource := metav1.APIResource{Name: strings.ToLower(kind) + "s", Kind: kind, Namespaced: true}
			resources.APIResources = append(resources.APIResources, resource)
		}
		group, named := strings.CutSuffix(groupVersion, "/v1")
		if !named {
			objects["/api/v1"] = resources
			continue
		}
		objects["/apis/"+groupVersion] = resources
		versions := []metav1.GroupVersionForDiscovery{{GroupVersion: groupVersion, Version: "v1"}}
		groups.Groups = append(groups.Groups, metav1.APIGroup{Name: group, Versions: versions})
	}
}

// serve starts a fake API server that has the release, and returns the path of its kubeconfig.
func (r installedRelease) serve(t *testing.T) string {
	t.Helper()
	objects := r.objects(t)
	addDiscovery(objects)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /version", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintf(w, `{"gitVersion": %q}`, cmp.Or(r.version, "v1.30.0"))
	})
	for path, object := range objects {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(object) // helm reports an incomplete response
		})
	}
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)

	path := filepath.Join(t.TempDir(), "kubeconfig")
	config := fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: test,
  contexts: [{name: test, context: {cluster: test}}], clusters: [{name: test, cluster: {server: %q}}]}`, server.URL)
	if err := os.WriteFile(path, []byte("---\n"+config), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestUpgradeKeepsTheQuorum(t *testing.T) {
	const newImage = "image: {tag: next}\n"
	for name, test := range map[string]struct {
		installedRelease
		values  string
		replace string // the pods that the refusal names; empty if the upgrade is accepted
	}{
		"all ready":          {installedRelease{pods: "RRR"}, newImage, ""},
		"single member":      {installedRelease{pods: "R"}, newImage + "members: 1", ""},
		"first not ready":    {installedRelease{pods: "NRR"}, newImage, "db-quartet-0"},
		"second terminating": {installedRelease{pods: "RTR"}, newImage, "db-quartet-1"},
		"second pending":     {installedRelease{pods: "RPR"}, newImage, "db-quartet-1"},
		"first missing":      {installedRelease{pods: "MRR"}, newImage, "db-quartet-0"},
		"last not ready":     {installedRelease{pods: "RRN"}, newImage, ""},
		"no quorum":          {installedRelease{pods: "NNN"}, newImage, ""},
		"scaled to zero":     {installedRelease{pods: "MMM"}, newImage, ""},
		"paused":             {installedRelease{pods: "NRR", paused: true}, newImage, ""},
		"same member pods":   {installedRelease{pods: "NRR"}, "gateways: {replicas: 3}\nnetworkPolicy: {allClients: true}", ""},
		"new argument":       {installedRelease{pods: "NRR"}, "extraArgs: [--log-level=debug]", "db-quartet-0"},
		"0.9.0, all ready":   {installedRelease{pods: "RRR", noChecksum: true}, newImage, ""},
		"0.9.0, one down":    {installedRelease{pods: "NRR", noChecksum: true}, newImage, "db-quartet-0"},

		"one of five down":       {installedRelease{pods: "NRRRR"}, newImage + "members: 5", ""},
		"two of five down":       {installedRelease{pods: "NRRNR"}, newImage + "members: 5", "db-quartet-0 db-quartet-3"},
		"two with the last down": {installedRelease{pods: "NRRRN"}, newImage + "members: 5", ""},
		"growth":                 {installedRelease{pods: "RRR"}, newImage + "members: 5", ""},
		"growth, one down":       {installedRelease{pods: "NRR"}, newImage + "members: 5", "db-quartet-0"},
		"shrink, one down":       {installedRelease{pods: "NRRRR"}, newImage, "db-quartet-0"},
		"shrink, surplus down":   {installedRelease{pods: "RRRNR"}, newImage, ""},

		"1.36 with a stale field": {installedRelease{pods: "NRR", version: "v1.36.8", maxUnavailable: true}, newImage, "db-quartet-0"},
		"1.37":                    {installedRelease{pods: "NRR", version: "v1.37.0-gke.1", maxUnavailable: true}, newImage, ""},
		"1.37 without the gate":   {installedRelease{pods: "NRR", version: "v1.37.0"}, newImage, "db-quartet-0"},
	} {
		t.Run(name, func(t *testing.T) {
			text, ok := renderChart(t, "chart", test.values, "--kubeconfig="+test.serve(t),
				"--dry-run=server", "--is-upgrade", "--disable-openapi-validation")
			if test.replace == "" {
				if !ok {
					t.Errorf("the upgrade failed: %s", text)
				}
				return
			}
			if want := `"kubectl -n shop delete pod ` + test.replace + `"`; ok || !strings.Contains(text, want) {
				t.Errorf("want a refusal with %s, got\n%.500s", want, text)
			}
		})
	}
}
