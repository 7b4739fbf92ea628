name: retracker
display_name: ReTracker
contributions:
  commands:
    - id: retracker.make_widget
      python_name: retracker.napari.widget:TrackPoints
      title: Track points
    - id: retracker.learn_points
      python_name: retracker.napari.learn_widget:LearnPoints
      title: Learn points
    - id: retracker.open_labels
      python_name: retracker.napari.labels:open_labels
      title: Open labels
    - id: retracker.get_film_reader
      python_name: retracker.napari.films:get_film_reader
      title: Open a video
    - id: retracker.save_training_frames
      python_name: retracker.napari.training_frames:save_training_frames
      title: Save labelled frames for DeepLabCut
    - id: retracker.confidence_threshold
      python_name: retracker.napari.confidence:ConfidenceThreshold
      title: Confidence threshold
  widgets:
    - command: retracker.make_widget
      display_name: Track points
    - command: retracker.learn_points
      display_name: Learn points
    - command: retracker.open_labels
      display_name: Open labels
    - command: retracker.save_training_frames
      display_name: Save labelled frames for DeepLabCut
    - command: retracker.confidence_threshold
      display_name: Confidence threshold
  # Labels have the widget and no reader. They need their film; a list of endings here would miss new
  # formats, and '*' would make napari ask which reader to use for every image.
  readers:
    - command: retracker.get_film_reader
      accepts_directories: false
      filename_patterns:
        ['*.mp4', '*.mov', '*.avi', '*.mkv', '*.m4v', '*.mpg', '*.mpeg', '*.webm', '*.wmv', '*.mts', '*.m2ts']
