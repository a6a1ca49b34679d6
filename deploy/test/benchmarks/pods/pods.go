// Package pods generates pods as Kubernetes stores them in etcd, for benchmarks and tests.
//
// Each pod is a replica of one of 800 workloads, whose sizes are skewed. Replicas share their containers, volumes
// and most managed fields. They differ in names, UIDs, nodes, addresses, container IDs and times.
// The field numbers are those of k8s.io/api/core/v1, which the package does not import.
package pods

import (
	"fmt"
	"math"
)

// The bounds and the approximate mean of the size of an encoded pod.
const (
	BytesMin  = 8_000
	BytesMean = 11_000
	BytesMax  = 20_000
)

const (
	ownBytesMax    = 4000 // capacity for the parts that replicas do not share
	nodes          = 2000
	firstCreation  = 1_780_000_000 // Unix time
	creationPeriod = 30 * 24 * 3600
)

var conditions = []string{"PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"}

// pod holds the properties that all versions of a pod share.
type pod struct {
	*workload
	name, uid, ip, sandbox, tokenVolume string
	node, created                       int
}

func newPod(n int) pod {
	r := newRandom(n, 0)
	// The largest workload has 7 % of the pods, and the smallest 0.05 %.
	w := workloads()[int(math.Pow(r.Float64(), 2.5)*workloadCount)]
	return pod{
		workload: w, name: w.replicaSet + "-" + suffix(n), uid: r.uid(), ip: r.ip(), sandbox: r.hex(64),
		tokenVolume: "kube-api-access-" + r.text(nameAlphabet, 5), node: r.IntN(nodes), created: firstCreation + r.IntN(creationPeriod),
	}
}

// Key returns the key of pod n, /registry/pods/NAMESPACE/NAME. The first 14 million keys are distinct.
func Key(n int) string {
	p := newPod(n)
	return "/registry/pods/" + p.namespace + "/" + p.name
}

// Encode returns a version of pod n. Versions differ in their status. Equal arguments give equal bytes.
func Encode(n, version int) []byte {
	p, r := newPod(n), newRandom(n, version+1)
	updated := p.created + 60*version + r.IntN(60)
	object := make(message, 0, p.size()+ownBytesMax).sub(1, p.metadata(updated)).sub(2, p.spec()).sub(3, p.status(r, updated))
	return append(make(message, 0, cap(object)), "k8s\x00"...).sub(1, text(1, "v1").text(2, "Pod")).sub(2, object).text(3, "").text(4, "")
}

func (p pod) metadata(updated int) message {
	m := make(message, 0, len(p.labels)+len(p.fields)+ownBytesMax).text(1, p.name).text(2, p.replicaSet+"-").text(3, p.namespace).text(5, p.uid).time(8, p.created)
	return append(m, p.labels...).
		pair(12, "cni.projectcalico.org/containerID", p.sandbox).pair(12, "cni.projectcalico.org/podIP", p.ip+"/32").
		sub(13, p.owner).
		sub(17, managedFields("kube-controller-manager", "", p.created, p.fields)).
		sub(17, managedFields("calico", "status", p.created+1, networkFields)).
		sub(17, managedFields("kubelet", "status", updated, fmt.Sprintf(statusFields, p.ip)))
}

func managedFields(manager, subresource string, at int, fields string) message {
	return text(1, manager).text(2, "Update").text(3, "v1").time(4, at).text(6, "FieldsV1").sub(7, text(1, fields)).text(8, subresource)
}

func (p pod) spec() message {
	token := sub(1, sub(4, number(2, 3607).text(3, "token"))).sub(1, sub(3, sub(1, text(1, "kube-root-ca.crt"))))
	m := append(make(message, 0, p.size()-len(p.fields)+ownBytesMax), p.volumes...).sub(1, text(1, p.tokenVolume).sub(2, sub(26, token)))
	mount := text(1, p.tokenVolume).number(2, 1).text(3, "/var/run/secrets/kubernetes.io/serviceaccount")
	for _, c := range p.containers {
		m = m.sub(2, append(message(nil), c.spec...).sub(9, mount))
	}
	m = m.text(3, "Always").number(4, 30).text(6, "ClusterFirst").text(8, p.app).text(9, p.app).
		text(10, fmt.Sprintf("ip-10-0-%d-%d.eu-west-1.compute.internal", p.node/250, p.node%250)).text(19, "default-scheduler")
	for _, taint := range []string{"node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"} {
		m = m.sub(22, text(1, taint).text(2, "Exists").text(4, "NoExecute").number(5, 300))
	}
	return m.text(31, "PreemptLowerPriority")
}

func (p pod) status(r random, updated int) message {
	m := text(1, "Running")
	for _, condition := range conditions {
		m = m.sub(2, text(1, condition).text(2, "True").time(4, updated-r.IntN(30)))
	}
	m = m.text(5, fmt.Sprintf("10.0.%d.%d", p.node/250, p.node%250)).text(6, p.ip).time(7, p.created)
	for _, c := range p.containers {
		running := sub(2, message(nil).time(1, updated-r.IntN(30)))
		m = m.sub(8, text(1, c.name).sub(2, running).number(4, 1).number(5, r.IntN(4)).
			text(6, c.image).text(7, c.imageID).text(8, "containerd://"+r.hex(64)).number(9, 1))
	}
	return m.text(9, "Burstable").sub(12, text(1, p.ip))
}

var (
	networkFields = "{" + field("metadata", field("annotations", leaves("cni.projectcalico.org/containerID cni.projectcalico.org/podIP"))) + "}"
	// statusFields is a format that takes the pod's address.
	statusFields = func() string {
		var items []string
		for _, condition := range conditions {
			items = append(items, item("type", condition, leaves("lastProbeTime lastTransitionTime status type")))
		}
		return "{" + field("status", field("conditions", items...), leaves("containerStatuses hostIP hostIPs phase podIP startTime"),
			field("podIPs", item("ip", "%s", leaves("ip")))) + "}"
	}()
)
