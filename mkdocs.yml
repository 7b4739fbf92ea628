# The manual as a site:   mkdocs serve
site_name: ReTracker
site_dir: build/site
exclude_docs: results.yaml
hooks: [tools/site_hooks.py] # adds the pages that lie outside docs/
watch: [README.md, retracker/weights/MODEL_CARD.md]

theme:
  name: material
  font: false # nothing is loaded from other hosts
  features: [navigation.sections, navigation.footer, content.code.copy, search.highlight]

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: {permalink: true, toc_depth: 3}

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [.]
          options:
            extensions: ["tools/site_hooks.py:FieldComments"]
            filters: ["!^_"]
            heading_level: 3
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_bases: false
            show_labels: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false

nav:
  - Home: index.md
  - contents.md
  - install.md
  - tutorial.md
  - Use:
      - demo.md
      - tracking.md
      - review.md
      - keyframes.md
      - projects.md
      - learning.md
      - measuring.md
      - summary.md
      - movement.md
      - napari.md
      - labels.md
      - reconstruction.md
      - matching.md
  - Train: [dinov2.md, training.md, data.md, cluster.md, evaluation.md, self_training.md]
  - Understand: [method.md, architecture.md, extending.md, maintaining.md, model_card.md]
  - Reference: [commands.md, api.md, settings.md, formats.md, label_files.md, references.md]
  - Project: [contributing.md, scripts.md, changelog.md]
