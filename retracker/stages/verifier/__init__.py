"""The verifier: a small recurrent net judges each track. Start with ``step.py``.

``configs/part/verifier.yaml`` says how ``training/parts/verifier.py`` trains it on the loss of ``loss.py``.
"""
