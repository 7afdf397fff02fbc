"""Where the nodes of a run are: in network namespaces, or on the loopback interface."""

import subprocess

# Apart from the rest of the machine. The kernel ends all that runs there when this program ends.
APART = [
    "unshare",
    "--net",
    "--mount",
    "--pid",
    "--fork",
    "--kill-child",
    "--mount-proc",
]


def can_be_apart() -> bool:
    test = subprocess.run([*APART, "true"], stderr=subprocess.DEVNULL, check=False)
    return test.returncode == 0


class Loopback:
    """Addresses that need no rights. Nodes cannot be cut off."""

    provider = postgres = "127.0.0.1"
    nodes = ("127.0.0.1", "127.0.0.2", "127.0.0.3")

    def inside(self, node: int) -> list[str]:
        """The start of a command that runs where a node is."""
        return []

    def cut_off(self, node: int) -> None:
        """Separates a node from the other nodes and from Postgres. Clients and the provider still reach it."""
        raise NotImplementedError("this needs network namespaces")

    def heal(self) -> None:
        """Connects all nodes again."""


class Namespaces(Loopback):
    """One network namespace per node, on a bridge that clients, provider and Postgres share.

    The caller runs in namespaces of its own for mounts and networks, so all of this ends with it.
    """

    provider, postgres = "10.1.0.254", "10.1.0.253"
    nodes = ("10.1.0.1", "10.1.0.2", "10.1.0.3")

    def __init__(self) -> None:
        script = f"""
            mount -t tmpfs none /run
            ip link set lo up
            ip link add nodes type bridge
            ip address add {self.provider}/24 dev nodes
            ip address add {self.postgres}/24 dev nodes
            ip link set nodes up
        """
        for node, address in enumerate(self.nodes):
            script += f"""
                ip netns add n{node}
                ip link add n{node} type veth peer name eth0 netns n{node}
                ip link set n{node} master nodes up
                ip -n n{node} link set lo up
                ip -n n{node} address add {address}/24 dev eth0
                ip -n n{node} link set eth0 up
            """
        run(script)

    def inside(self, node: int) -> list[str]:
        return ["ip", "netns", "exec", f"n{node}"]

    def cut_off(self, node: int) -> None:
        others = [address for address in self.nodes if address != self.nodes[node]]
        for address in [*others, self.postgres]:
            run(f"ip -n n{node} route add blackhole {address}")
        for other in range(len(self.nodes)):
            if other != node:
                run(f"ip -n n{other} route add blackhole {self.nodes[node]}")

    def heal(self) -> None:
        for node in range(len(self.nodes)):
            run(f"ip -n n{node} route flush type blackhole")


def run(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True, timeout=30)
