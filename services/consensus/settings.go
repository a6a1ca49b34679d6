package consensus

// OpenPeerPort is a key in Status.ClientSettings. A member sets it if other machines can use its peer port without a
// certificate. The value names the flags that protect the port.
const OpenPeerPort = "open-peer-port"

// ClosesPeerPort is set beside OpenPeerPort if the member closes that port while it is alone in its cluster and auth is enabled.
const ClosesPeerPort = "closes-peer-port"
