"""The maintainers' tools, which are not installed and run in a checkout as `./dev NAME`.

`./dev --help` lists them. They may import the three installed packages, which import nothing from
here.
"""
