// Package kubernetes_test checks the manifests against the Kubernetes API types and against the flags of
// the program that they start. It is a separate module, so that Quartet does not depend on Kubernetes.
package kubernetes_test

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/pod-security-admission/api"
	"k8s.io/pod-security-admission/policy"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/api/resource"
	"sigs.k8s.io/kustomize/kyaml/filesys"
	"sigs.k8s.io/yaml"
)

// cluster is what the manifests make.
type cluster struct {
	pods     map[string]*corev1.PodTemplateSpec // by kind and name
	selected map[string]metav1.LabelSelector    // by who selects pods
}

// object returns what a manifest of a kind is decoded into.
func (c *cluster) object(kind string) any {
	return map[string]any{
		"Namespace": &corev1.Namespace{}, "Service": &corev1.Service{},
		"StatefulSet": &appsv1.StatefulSet{}, "Deployment": &appsv1.Deployment{},
		"HorizontalPodAutoscaler": &autoscalingv2.HorizontalPodAutoscaler{}, "PodDisruptionBudget": &policyv1.PodDisruptionBudget{},
		"NetworkPolicy": &networkingv1.NetworkPolicy{}, "ConfigMap": &corev1.ConfigMap{}, "Job": &batchv1.Job{},
	}[kind]
}

// build runs kustomize and reads every manifest with no field unknown.
func build(t *testing.T) *cluster {
	t.Helper()
	var resources []*resource.Resource
	for _, dir := range []string{".", "backup"} {
		made, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(filesys.MakeFsOnDisk(), dir)
		if err != nil {
			t.Fatal(err)
		}
		resources = append(resources, made.Resources()...)
	}
	c := &cluster{pods: map[string]*corev1.PodTemplateSpec{}, selected: map[string]metav1.LabelSelector{}}
	for _, r := range resources {
		id := r.GetKind() + " " + r.GetName()
		text, err := r.AsYAML()
		if err != nil {
			t.Fatal(err)
		}
		o := c.object(r.GetKind())
		if o == nil {
			t.Fatalf("%s: a kind that this test does not know", id)
		}
		if err := yaml.UnmarshalStrict(text, o); err != nil {
			t.Errorf("%s: %v", id, err)
		}
		c.add(id, o)
	}
	return c
}

func (c *cluster) add(id string, o any) {
	switch o := o.(type) {
	case *corev1.Service:
		c.selected[id] = metav1.LabelSelector{MatchLabels: o.Spec.Selector}
	case *appsv1.StatefulSet:
		c.pods[id], c.selected[id] = &o.Spec.Template, *o.Spec.Selector
	case *appsv1.Deployment:
		c.pods[id], c.selected[id] = &o.Spec.Template, *o.Spec.Selector
	case *policyv1.PodDisruptionBudget:
		c.selected[id] = *o.Spec.Selector
	case *networkingv1.NetworkPolicy:
		c.selected[id] = o.Spec.PodSelector
	}
}

func TestSelectorsFindPods(t *testing.T) {
	c := build(t)
	for id, s := range c.selected {
		selector, err := metav1.LabelSelectorAsSelector(&s)
		if err != nil {
			t.Fatalf("%s: %v", id, err)
		}
		found := 0
		for _, pod := range c.pods {
			if selector.Matches(labels.Set(pod.Labels)) {
				found++
			}
		}
		if found != 1 {
			t.Errorf("%s selects %d kinds of pods, not one", id, found)
		}
	}
}

func TestPodsAreRestricted(t *testing.T) {
	for id, pod := range build(t).pods {
		requireRestricted(t, id, pod)
	}
}

// requireRestricted requires the strictest Pod Security Standard, and a read-only root file system.
func requireRestricted(t *testing.T, id string, pod *corev1.PodTemplateSpec) {
	t.Helper()
	evaluator, err := policy.NewEvaluator(policy.DefaultChecks(), nil)
	if err != nil {
		t.Fatal(err)
	}
	restricted := api.LevelVersion{Level: api.LevelRestricted, Version: api.LatestVersion()}
	for _, r := range evaluator.EvaluatePod(restricted, &pod.ObjectMeta, &pod.Spec) {
		if !r.Allowed {
			t.Errorf("%s: %s: %s", id, r.ForbiddenReason, r.ForbiddenDetail)
		}
	}
	for _, c := range pod.Spec.Containers {
		if s := c.SecurityContext; s == nil || s.ReadOnlyRootFilesystem == nil || !*s.ReadOnlyRootFilesystem {
			t.Errorf("%s: container %s can write its root file system", id, c.Name)
		}
	}
}

func TestManifestsRestartOnMemoryResize(t *testing.T) {
	restarting := 0
	for id, pod := range build(t).pods {
		restarting += requireResizePolicy(t, id, pod)
	}
	if restarting != 2 {
		t.Errorf("%d containers restart, want the members and the gateways", restarting)
	}
}

// requireResizePolicy requires that a container with a memory budget restarts when its memory is resized, and that no
// other resize restarts a container. It returns the number of containers with a budget.
func requireResizePolicy(t *testing.T, id string, pod *corev1.PodTemplateSpec) (budgeted int) {
	t.Helper()
	for _, c := range pod.Spec.Containers {
		var got, want []corev1.ResourceName
		if c.Name == "member" || c.Name == "gateway" {
			want = append(want, corev1.ResourceMemory)
			budgeted++
		}
		for _, p := range c.ResizePolicy {
			if p.RestartPolicy != corev1.NotRequired && p.RestartPolicy != corev1.RestartContainer {
				t.Errorf("%s: container %s has the unknown policy %q", id, c.Name, p.RestartPolicy)
			}
			if p.RestartPolicy == corev1.RestartContainer {
				got = append(got, p.ResourceName)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: container %s restarts on a resize of %v, want %v", id, c.Name, got, want)
		}
	}
	return budgeted
}

func compile(t *testing.T) string {
	program := filepath.Join(t.TempDir(), "quartet")
	cmd := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s", "-o", program, "./internal/quartet")
	cmd.Dir = ".."
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return program
}

// TestProgramTakesArguments lets the program itself read and check them.
func TestProgramTakesArguments(t *testing.T) {
	program := compile(t)
	// --print-config loads the TLS files, so real certificates replace the mounted secrets.
	certs := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), program, "certs", "--dir", certs).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	expand := strings.NewReplacer("$(POD_NAME)", "quartet-0", "$(POD_NAMESPACE)", "quartet",
		"$(POD_UID)", "1", "$(MEMBERS)", "quartet-0=https://quartet-0.quartet-members:2380",
		"/certs/server/tls", certs+"/server", "/certs/server/ca", certs+"/ca", "/certs/peer/tls", certs+"/peer", "/certs/peer/ca", certs+"/ca")
	for id, pod := range build(t).pods {
		for _, c := range pod.Spec.Containers {
			var args []string
			for _, a := range c.Args {
				args = append(args, expand.Replace(a))
			}
			check := "--print-config"
			if args[0] == "backup" {
				check = "--help" // the command has no --print-config; this still refuses unknown flags and malformed values
			}
			out, err := exec.CommandContext(t.Context(), program, append(args, check)...).CombinedOutput()
			if err != nil || bytes.Contains(out, []byte("$(")) {
				t.Errorf("%s: quartet %s: %v\n%s", id, strings.Join(args, " "), err, out)
			}
		}
	}
}
