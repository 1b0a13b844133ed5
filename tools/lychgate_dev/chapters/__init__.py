"""The chapters of "How it works" show the specification, the code and the files side by side.

People write only the sentences, which are in `text/`. `chapter.py` reads them. `excerpts.py` cuts
the code out of the real files. `evidence.py` runs TLC and Hypothesis, and keeps their results in
`evidence.json`, so that the site can be built without Java. `file_systems.py` finds out
where each counterexample can happen. `traces.py` joins all of this, and `markdown.py` and `html.py`
write it for the repository and for the site.

model_tests/docs/test_chapters.py fails as soon as any of this is out of date.
"""
