"""The chart of the benchmarks page: Polder's throughput as a multiple of its peer's."""

from collections.abc import Mapping

from .page import PAGE, Entry

FILE = PAGE.with_suffix(".svg")
# By row of the speed table, a label for each of its ratios.
LABELS = {
    "set": ["SET, beside one Valkey"],
    "set-pipelined": ["Pipelined SET, beside one Valkey"],
    "get": ["GET, beside one Valkey", "Pipelined GET, beside one Valkey"],
    "set-sharded": ["Sharded SET, beside Valkey Cluster"],
    "etcd-put": ["put, beside three etcd members"],
}
WIDTH, LEFT, TOP, LINE, LONGEST_BAR = 760, 280, 44, 30, 410


def draw(entries: Mapping[str, Entry]) -> str:
    """The SVG for the published rows of the speed table."""
    bars = [
        (label, float(ratio.strip(" ×")))
        for row, labels in LABELS.items()
        for label, ratio in zip(labels, entries[row].tables[0][0][-1].split(";"), strict=True)
    ]
    scale = LONGEST_BAR / max(1, *(ratio for _, ratio in bars))
    bottom, parity = TOP + LINE * len(bars), round(LEFT + scale)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" viewBox="0 0 {WIDTH} {bottom + LINE}"',
        ' font-family="sans-serif" font-size="14">',
        '<rect width="100%" height="100%" fill="white"/>',
        '<text x="12" y="24" font-weight="bold">Throughput of three Polder nodes, relative to the peer</text>',
    ]
    for index, (label, ratio) in enumerate(bars):
        y = TOP + LINE * index
        parts += [
            f'<text x="12" y="{y + 15}">{label}</text>',
            f'<rect x="{LEFT}" y="{y}" width="{ratio * scale:.0f}" height="20" fill="#3b7ea1"/>',
            f'<text x="{LEFT + max(1, ratio) * scale + 8:.0f}" y="{y + 15}">{ratio:g} ×</text>',
        ]
    parts += [
        f'<path d="M{parity} {TOP - 6}V{bottom}" stroke="black" stroke-dasharray="4"/>',
        f'<text x="{parity}" y="{bottom + 16}" text-anchor="middle">as fast as the peer</text>',
        "</svg>\n",
    ]
    return "\n".join(parts)
