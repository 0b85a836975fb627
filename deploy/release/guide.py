"""Builds the guide as a website with mdBook. The program generates the references. Usage: guide.py PROGRAM FOLDER"""

import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

PROGRAM, OUT = sys.argv[1:]
TOP = Path(__file__).resolve().parents[2]
BOOK = Path(tempfile.mkdtemp())
SOURCE = BOOK / "src"
# The README determines the order of the guide.
GUIDE = re.findall(r"\((cli/guide/.*?)\)", (TOP / "README.md").read_text().partition("## Guide")[2])
FURTHER = ["GUARANTEES.md", "KNOWN_DEFECTS.md", "SECURITY.md", "PERFORMANCE.md", "CHANGELOG.md"]
PAGES = {
    TOP / "README.md": "index.md",
    **{TOP / path: Path(path).name for path in GUIDE},
    TOP / "deploy/README.md": "node.md",
    **{TOP / path: f"about-{path.lower()}" for path in FURTHER},
}


def swarm(*arguments):
    return subprocess.check_output([PROGRAM, *arguments], text=True, stdin=subprocess.DEVNULL, stderr=subprocess.STDOUT, env={})


def convert_link(page, link):
    """Links to the source code become text, because the website does not contain it."""
    mark, text, path, anchor = link.groups("")
    target = (page.parent / path).resolve()
    if mark:
        shutil.copy(target, SOURCE)
        return f"![{text}]({target.name})"
    return f"[{text}]({PAGES[target]}{anchor})" if target in PAGES else text


def reference(*words):
    text = swarm(*words, "--help")
    page = f"{'#' * len(words)} swarm {' '.join(words)}\n\n```text\n{text}```\n\n"
    commands = text.partition("\nCommands:\n")[2].partition("\n\n")[0]
    return page + "".join(reference(*words, name) for name in re.findall(r"^  (?!help )(\S+)", commands, re.MULTILINE))


def add(name, text, indent=""):
    (SOURCE / name).write_text(text)
    with open(SOURCE / "SUMMARY.md", "a") as summary:
        print(f"{indent}- [{text.splitlines()[0].lstrip('# ')}]({name})", file=summary)


SOURCE.mkdir()
for page, name in PAGES.items():
    text = re.sub(r"(!?)\[([^]]*)\]\(([^):#]+)(#[^)]*)?\)", lambda link: convert_link(page, link), page.read_text())
    add(name, re.sub(r"```sh needs=\w+", "```sh", text))

labels = swarm("help", "labels").replace("<", "&lt;")
add("labels.md", re.sub(r"^ +(Effect|Values):", r"- \1:", labels, flags=re.MULTILINE))

overview = swarm("--help")
add("commands.md", f"# Commands\n\n```text\n{overview}```\n")
rare = re.findall(r"[\w-]+", overview.partition("More:")[2].partition("Run '")[0])
for command in sorted(re.findall(r"^  ([a-z]\S*)  ", overview, re.MULTILINE) + rare):
    add(f"swarm-{command}.md", reference(command), "  ")

(BOOK / "book.toml").write_text('[book]\ntitle = "Swarm"\n[output.html]\nno-section-label = true\nfold.enable = true\n')
subprocess.run(["mdbook", "build", "--dest-dir", OUT, BOOK], check=True)
shutil.rmtree(BOOK)
